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
