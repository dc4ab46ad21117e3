package main

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// A legal history with every kind of operation. The log ends as 11, 12, 13, 14, 15, 16.
const legal = `
{"call":10,"return":19,"op":"append","value":11,"outcome":"appended","index":1}
{"call":20,"return":29,"op":"append","value":12,"fence":5,"outcome":"appended","index":2}
{"call":30,"return":31,"op":"append","value":13,"outcome":"unknown"}
{"call":32,"return":39,"op":"read","from":2,"values":[12]}
{"call":40,"return":49,"op":"append","value":91,"expected":2,"outcome":"mismatch","tail":3}
{"call":50,"return":59,"op":"append","value":14,"expected":3,"outcome":"appended","index":4}
{"call":60,"return":69,"op":"append","value":92,"fence":5,"outcome":"fenced","epoch":8}
{"call":70,"return":79,"op":"append","value":15,"fence":8,"outcome":"appended","index":5}
{"call":70,"return":79,"op":"append","value":16,"fence":9,"outcome":"appended","index":6}
{"call":80,"return":81,"op":"append","value":93,"outcome":"rejected"}
{"call":82,"return":83,"op":"append","value":94,"outcome":"unknown"}
{"call":84,"return":89,"op":"read","from":6,"values":[16]}
{"call":90,"return":99,"op":"read","from":1,"values":[11,12,13,14,15,16]}
`

// checkAll checks a history with windows of every size, which must not change the result.
func checkAll(t *testing.T, text string, want error) {
	for window := 1; window <= 16; window++ {
		history, err := parse(strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		if err := (checker{window, time.Minute}).check(history); !errors.Is(err, want) {
			t.Errorf("windows of %d: got %v, want %v", window, err, want)
		}
	}
}

func TestLegalHistoryIsAccepted(t *testing.T) {
	checkAll(t, legal, nil)
}

func TestDoctoredHistoriesAreRejected(t *testing.T) {
	// Pairs of old and new text.
	for name, edits := range map[string][]string{
		"lost last entry":           {`14,15,16]`, `14,15]`, `"from":6,"values":[16]`, `"from":6`},
		"lost, its index reused":    {`[11,12`, `[94,12`},
		"duplicated":                {`15,16]`, `15,16,13]`},
		"reordered in the log":      {`14,15,16]`, `15,14,16]`},
		"reordered against time":    {`"call":10,"return":19`, `"call":30,"return":39`},
		"rejected, yet in the log":  {`15,16]`, `15,16,93]`},
		"unknown, before its call":  {`"call":30,"return":31`, `"call":55,"return":56`},
		"stale read":                {`"from":6,"values":[16]`, `"from":5,"values":[15]`},
		"very stale read":           {`"from":6,"values":[16]`, `"from":1`},
		"read from the future":      {`"values":[12]`, `"values":[12,13,14]`},
		"read of another log":       {`"values":[12]`, `"values":[94]`},
		"false condition accepted":  {`"expected":3`, `"expected":2`},
		"true condition rejected":   {`"value":91,"expected":2`, `"value":91,"expected":3`},
		"stale tail in a rejection": {`"tail":3`, `"tail":1`},
		"stale fence accepted":      {`"value":15,"fence":8`, `"value":15,"fence":5`},
		"stale fence, concurrently": {`"value":15,"fence":8`, `"value":15,"fence":10`},
		"current fence rejected":    {`"value":92,"fence":5`, `"value":92,"fence":8`},
	} {
		t.Run(name, func(t *testing.T) { checkAll(t, strings.NewReplacer(edits...).Replace(legal), errIllegal) })
	}
}

// A legal history of conditions and filtered reads. The labels of the log end as 1, 2, 3, 1.
const legalWithLabels = `
{"call":10,"return":19,"op":"append","value":11,"labels":1,"query":[1],"after":0,"outcome":"appended","index":1}
{"call":20,"return":29,"op":"append","value":12,"labels":2,"query":[2],"outcome":"appended","index":2}
{"call":30,"return":39,"op":"load","from":1,"query":[1],"values":[11],"tail":2}
{"call":40,"return":41,"op":"append","value":13,"labels":3,"query":[3,4],"after":0,"outcome":"unknown"}
{"call":50,"return":59,"op":"append","value":91,"query":[1],"after":2,"outcome":"conflict","index":3}
{"call":60,"return":69,"op":"load","from":2,"query":[4,2],"values":[12,13],"tail":3}
{"call":70,"return":79,"op":"append","value":14,"labels":1,"query":[1],"after":3,"outcome":"appended","index":4}
{"call":80,"return":89,"op":"append","value":92,"query":[2],"after":1,"outcome":"conflict","index":2}
{"call":90,"return":99,"op":"read","from":1,"values":[11,12,13,14]}
`

func TestConditionsAndFilteredReads(t *testing.T) {
	checkAll(t, legalWithLabels, nil)
	for name, edits := range map[string][]string{
		"match ignored":               {`"after":3`, `"after":2`},
		"match ignored, no response":  {`"query":[3,4]`, `"query":[3,2]`},
		"condition beyond the tail":   {`"after":3`, `"after":4`},
		"conflict at the boundary":    {`"after":1,`, `"after":2,`},
		"conflict that is no match":   {`"value":92,"query":[2]`, `"value":92,"query":[3]`},
		"conflict from the future":    {`"conflict","index":3`, `"conflict","index":4`},
		"stale load after a conflict": {`"values":[12,13],"tail":3`, `"values":[12],"tail":2`},
		"load misses a match":         {`"values":[12,13]`, `"values":[13]`},
		"load has another entry":      {`"values":[11],`, `"values":[11,12],`},
		"load claims too much":        {`"values":[11],"tail":2`, `"values":[11],"tail":3`},
	} {
		t.Run(name, func(t *testing.T) { checkAll(t, strings.NewReplacer(edits...).Replace(legalWithLabels), errIllegal) })
	}
}

func TestHistoryWithoutFinalReadIsInconclusive(t *testing.T) {
	checkAll(t, strings.Replace(legal, `"call":90`, `"call":1`, 1), errInconclusive)
}

// generate returns a legal history in which about ten operations overlap.
func generate(operations int) []*operation {
	random := rand.New(rand.NewPCG(1, 2))
	var history []*operation
	var log []uint64
	for i := range int64(operations) {
		op := &operation{Line: int(i + 1), Call: i - random.Int64N(10), Return: i + random.Int64N(10)}
		if random.IntN(4) == 0 {
			op.Op, op.From = "read", uint64(len(log)+1)
		} else {
			log = append(log, uint64(i))
			op.Op, op.Outcome, op.Value, op.Index = "append", "appended", uint64(i), uint64(len(log))
		}
		history = append(history, op)
	}
	end := int64(operations) + 10
	return append(history, &operation{Line: operations + 1, Op: "read", Call: end, Return: end, From: 1, Values: log})
}

// Ten minutes of torture have about this many operations.
func TestLongHistory(t *testing.T) {
	history := generate(400_000)
	c := checker{2000, time.Minute}
	if err := c.check(history); err != nil {
		t.Fatal(err)
	}
	history = append(history, &operation{Line: len(history) + 1, Op: "read", Call: 9_000, Return: 9_001, From: 6_000})
	if err := c.check(history); !errors.Is(err, errIllegal) {
		t.Fatalf("a stale read: got %v", err)
	}
}

func TestTimeoutIsInconclusive(t *testing.T) {
	// Every subset of these reads is a state that the search must visit before it gives up on the last one.
	history := generate(10)
	for range 60 {
		history = append(history, &operation{Line: 1, Op: "read", Call: -20, Return: 30, From: 1})
	}
	history = append(history, &operation{Line: 1, Op: "read", Call: 40, Return: 41, From: 2})
	if err := (checker{2000, 50 * time.Millisecond}).check(history); !errors.Is(err, errInconclusive) {
		t.Fatalf("got %v", err)
	}
}
