package synod

import (
	"cmp"
	"slices"
	"strings"

	"synod.dev/sdk/go/synodpb"
)

// The limits of a query.
const (
	queryItems = 128
	queryTerms = 1_024
)

// QueryItem selects the entries that have any of its types, all of its tags, and a tag of each of its categories. It needs
// at least one type, tag or category.
type QueryItem struct {
	Types, Tags, Categories []string
}

// Query selects entries by type and tags: those that match any of its items. It is immutable, and has at most 128 items
// with 1,024 types and tags together. It is an option of [Client.Read] and [Client.Subscribe]. The zero value is invalid,
// except as an operand of [Query.Or].
type Query struct {
	items []QueryItem
	all   bool
}

// Tags selects the entries that have all of these tags. Each names one stream: "order:*" is an invalid argument.
func Tags(tags ...string) Query { return Match(QueryItem{Tags: tags}) }

// Category selects the entries of all streams of a category: "order" for "order:17".
func Category(name string) Query { return Match(QueryItem{Categories: []string{name}}) }

// Types selects the entries that have any of these types.
func Types(types ...string) Query { return Match(QueryItem{Types: types}) }

// Match selects the entries that match any of the items.
func Match(items ...QueryItem) Query {
	var query Query
	for _, item := range items {
		query.items = append(query.items, QueryItem{
			Types: sortedSet(item.Types), Tags: sortedSet(item.Tags), Categories: sortedSet(item.Categories),
		})
	}
	return query
}

// AllEntries selects every entry.
func AllEntries() Query { return Query{all: true} }

// Or selects what either query selects.
func (q Query) Or(other Query) Query {
	return Query{items: slices.Concat(q.items, other.items), all: q.all || other.all}
}

// Items returns a copy of the query's items; none if it selects every entry.
func (q Query) Items() []QueryItem {
	if q.all {
		return nil
	}
	return Match(q.items...).items
}

// Matches reports whether the query selects an ordinary entry that is appended with these options.
func (q Query) Matches(entry NewEntry, options ...AppendOption) bool {
	var set appendOptions
	if applyOptions(&set, options) != nil {
		return false
	}
	eventType, tags := cmp.Or(entry.Type, set.eventType), slices.Concat(entry.Tags, set.tags)
	return q.all || slices.ContainsFunc(q.items, func(item QueryItem) bool { return item.matches(eventType, tags) })
}

func (item QueryItem) matches(eventType string, tags []string) bool {
	for _, tag := range item.Tags {
		if !slices.Contains(tags, tag) {
			return false
		}
	}
	for _, category := range item.Categories {
		if !slices.ContainsFunc(tags, func(tag string) bool { return strings.HasPrefix(tag, category+":") }) {
			return false
		}
	}
	return len(item.Types) == 0 || slices.Contains(item.Types, eventType)
}

func (q Query) isZero() bool { return len(q.items) == 0 && !q.all }

func sortedSet(lists ...[]string) []string {
	texts := slices.Concat(lists...)
	slices.Sort(texts)
	return slices.Compact(texts)
}

func validTerms(types, tags []string) (err *Error) {
	for _, texts := range [][]string{types, tags} {
		for _, text := range texts {
			err = cmp.Or(err, validText("a type or tag", text))
		}
	}
	return err
}

func isCategory(name string) bool { return name != "" && !strings.Contains(name, ":") }

// validStream fails for the reserved id, as a member would.
func validStream(tag string) *Error {
	if category, isReserved := strings.CutSuffix(tag, ":*"); isReserved && isCategory(category) {
		return invalid(`%q is not a stream, because the id "*" is reserved: Category selects all streams of a category`, tag)
	}
	return nil
}

func (item QueryItem) validate() *Error {
	for _, tag := range item.Tags {
		if err := validStream(tag); err != nil {
			return err
		}
	}
	for _, category := range item.Categories {
		if !isCategory(category) {
			return invalid("a category must not be empty or have a colon, as %q does", category)
		}
	}
	return cmp.Or(validTerms(item.Types, item.Tags), validTerms(nil, item.Categories))
}

// validate checks the query, which is the argument of this name.
func (q Query) validate(name string) *Error {
	if q.isZero() {
		return invalid("%s has no items: AllEntries selects every entry", name)
	}
	terms := 0
	for _, item := range q.items {
		if err := item.validate(); err != nil {
			return err
		}
		names := len(item.Types) + len(item.Tags) + len(item.Categories)
		if names == 0 {
			return invalid("an item of %s has no type, tag or category: AllEntries selects every entry", name)
		}
		terms += names
	}
	if len(q.items) > queryItems || terms > queryTerms {
		return invalid("%s has %d items with %d types and tags; the limits are %d and %d",
			name, len(q.items), terms, queryItems, queryTerms)
	}
	return nil
}

// encode validates the query, which is the argument of this name.
func (q Query) encode(name string) (*synodpb.Query, *Error) {
	if err := q.validate(name); err != nil {
		return nil, err
	}
	wire := &synodpb.Query{}
	if q.all {
		return wire, nil
	}
	for _, item := range q.items {
		wire.Items = append(wire.Items, &synodpb.QueryItem{Types: item.Types, Tags: item.Tags, Categories: item.Categories})
	}
	return wire, nil
}

// encodeFilter encodes the query among the options of a read or a subscription; nil if there is none.
func encodeFilter(queries []Query) (*synodpb.Query, *Error) {
	switch len(queries) {
	case 0:
		return nil, nil
	case 1:
		return queries[0].encode("the query")
	}
	return nil, invalid("there are %d queries: pass one, and combine alternatives with Or", len(queries))
}

func queryOf(wire *synodpb.Query) Query {
	query := Query{all: len(wire.GetItems()) == 0}
	for _, item := range wire.GetItems() {
		decoded := QueryItem{Types: item.GetTypes(), Tags: item.GetTags(), Categories: item.GetCategories()}
		query.items = append(query.items, decoded)
	}
	return query
}

// Condition makes an append fail with [ErrConditionFailed] if an entry after the index After matches FailIf.
type Condition struct {
	FailIf Query
	// After is the index up to which the caller has seen the matches, as [Client.Load] returns it. With 0, no match may
	// exist. The append fails with [ErrCompacted] if entries after it were trimmed, and with [ErrBeyondTail] if the log
	// ends before it.
	After uint64
	// RetainedOnly considers only the entries that are still in the log, instead of failing with ErrCompacted.
	RetainedOnly bool
	// Exact requires the entry at After to match FailIf itself, and to be no tombstone, unless After is 0. Set it if After is a
	// stream's version, and not if it is the index from [Client.Load].
	Exact bool
}

// LastIndexIs is the condition that index is the last index of the log; 0 for an empty log. If the log is longer, the
// error's Conflict is its last index.
func LastIndexIs(index uint64) Condition { return Condition{FailIf: AllEntries(), After: index} }

// VersionIs is the condition that a stream, or the row "TABLE:KEY", has this version; 0 if it must not exist.
func VersionIs(stream string, version uint64) Condition {
	return Condition{FailIf: Tags(stream), After: version, Exact: true}
}
