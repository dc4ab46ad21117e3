package synod

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"synod.dev/sdk/go/synodpb"
)

// Table is a key-value view of a category: the row K of the table T is the last entry of the stream "T:K". Give the
// category a retention rule with keepLast: 1, so that old values are removed.
type Table struct {
	client *Client
	name   string
}

// Table returns the table of a name, which has no colon. The name and a key have at most 254 bytes together. It sends no
// request: a table needs no creation.
func (c *Client) Table(name string) *Table { return &Table{client: c, name: name} }

// Row is a key and its value.
type Row struct {
	Key   string
	Value []byte
	// Version and Time are the index and the time of its last entry; zero if there is no such row.
	Version uint64
	Time    time.Time
	// Deleted is set only in a watch: the row was deleted.
	Deleted bool
}

func appendRows(rows []Row, page []*synodpb.Row) []Row {
	for _, wire := range page {
		rows = append(rows, Row{
			Key: wire.GetKey(), Value: wire.GetValue(), Version: wire.GetVersion(), Time: timeOf(wire.GetTime()),
			Deleted: wire.GetDeleted(),
		})
	}
	return rows
}

func (t *Table) validate() *Error {
	if t.name == "" || strings.Contains(t.name, ":") {
		return invalid("the name of a table must not be empty or have a colon, as %q does", t.name)
	}
	return validText("the name of the table", t.name)
}

func (t *Table) validateKey(key string) *Error {
	if key == "" || key == "*" {
		return invalid(`the key is empty or "*"`)
	}
	return cmp.Or(t.validate(), validText("the key", key))
}

// Get returns the row of a key. Its Version is 0 if there is none.
func (t *Table) Get(ctx context.Context, key string, consistency Consistency) (Row, error) {
	request := &synodpb.GetRowsRequest{Table: t.name, Keys: []string{key}, Consistency: t.client.wire(consistency)}
	response, err := retryIfValid(ctx, t.client, cmp.Or(t.validateKey(key), consistency.validate()), t.client.tables.GetRows, request)
	if len(response.GetRows()) == 0 {
		return Row{}, err
	}
	t.client.NotBefore(response.GetThrough())
	return appendRows(nil, response.GetRows())[0], nil
}

// Put sets the value of a key, and returns the row's new version. It is an append, with the same options and errors.
// [WithExpectedVersion] makes it a compare-and-swap; 0 expects that there is no such row.
func (t *Table) Put(ctx context.Context, key string, value []byte, options ...AppendOption) (version uint64, err error) {
	if err := t.validateKey(key); err != nil {
		return 0, err.with(ErrNotAppended)
	}
	options = append(slices.Clip(options), func(a *appendOptions) { a.table = t.name })
	appended, err := t.client.Stream(t.name+":"+key).Append(ctx, value, options...)
	return appended.LastIndex, err
}

// Delete deletes a row, if it exists: see [Stream.Delete]. It takes [WithExpectedVersion].
func (t *Table) Delete(ctx context.Context, key string, options ...AppendOption) error {
	if err := t.validateKey(key); err != nil {
		return err.with(ErrNotAppended)
	}
	_, err := t.client.Stream(t.name+":"+key).Delete(ctx, options...)
	return err
}

// ListRowsOptions select the rows of [Table.List]. The zero value selects all.
type ListRowsOptions struct {
	// Prefix limits the list to the keys that begin with it.
	Prefix string
	// After is the key after which the list begins.
	After string
	// Limit is the maximum number of rows; 0 for all. A shorter list is complete.
	Limit       uint64
	Consistency Consistency
}

// List returns rows in the byte order of their keys. All its pages show the table at one index.
func (t *Table) List(ctx context.Context, options ListRowsOptions) ([]Row, error) {
	return listAtOneIndex(func() ([]Row, error) { return t.listPages(ctx, options) })
}

func (t *Table) listPages(ctx context.Context, options ListRowsOptions) ([]Row, error) {
	misuse := cmp.Or(t.validate(), validText("Prefix", options.Prefix), validText("After", options.After), options.Consistency.validate())
	request := &synodpb.ListRowsRequest{Table: t.name, Prefix: options.Prefix, After: options.After}
	var rows []Row
	for wanted := cmp.Or(options.Limit, math.MaxUint64); ; {
		request.Limit, request.Consistency = uint32(min(wanted-uint64(len(rows)), pageNames)), t.client.wire(options.Consistency)
		page, err := retryIfValid(ctx, t.client, misuse, t.client.tables.ListRows, request)
		if err != nil {
			return nil, err
		}
		t.client.NotBefore(page.GetThrough())
		rows, request.Position = appendRows(rows, page.GetRows()), page.GetPosition()
		if request.After = page.GetNext(); request.After == "" || uint64(len(rows)) >= wanted {
			return rows, nil
		}
	}
}

// TableUpdate is what a copy of a table needs to be current.
type TableUpdate struct {
	// Reset: discard the copy first, because Rows are the whole table.
	Reset bool
	// Rows are to be put or deleted, in this order.
	Rows []Row
	// Stale: the member is unreachable or cut off from the leader, so the copy may be out of date until the next update.
	Stale bool
	// Through is the index at which the copy is then the table.
	Through uint64
	// Position is where to resume: store it with the copy, and pass it to [Table.WatchFrom].
	Position string
}

// ApplyTo updates a copy of the table, which must not be nil.
func (u TableUpdate) ApplyTo(values map[string][]byte) {
	if u.Reset {
		clear(values)
	}
	for _, row := range u.Rows {
		if row.Deleted {
			delete(values, row.Key)
		} else {
			values[row.Key] = row.Value
		}
	}
}

// Watch iterates over updates of the keys that begin with prefix, until the context ends. The first has all rows, and so
// has the next one after the watch fell behind retention. It reconnects by itself. An error is the last element.
func (t *Table) Watch(ctx context.Context, prefix string) iter.Seq2[TableUpdate, error] {
	return t.watch(ctx, prefix, nil, "")
}

// WatchFrom is like [Table.Watch], for a copy that was stored with this position. The first update has only the later
// changes, provided that the log still has them. It fails with [ErrOtherLog] if the log was restored since.
func (t *Table) WatchFrom(ctx context.Context, prefix, position string) iter.Seq2[TableUpdate, error] {
	if position == "" {
		return t.Watch(ctx, prefix)
	}
	// A request without an index stands for a caller without a copy. The member prefers the position.
	return t.watch(ctx, prefix, new(uint64), position)
}

// WatchAfter is like [Table.WatchFrom], for a copy that is the table at the version after. It cannot detect a restore.
func (t *Table) WatchAfter(ctx context.Context, prefix string, after uint64) iter.Seq2[TableUpdate, error] {
	return t.watch(ctx, prefix, &after, "")
}

func (t *Table) watch(ctx context.Context, prefix string, start *uint64, from string) iter.Seq2[TableUpdate, error] {
	return func(yield func(TableUpdate, error) bool) {
		after, position, accepted := start, from, start != nil
		var last TableUpdate
		var isCurrent bool
		var rows []Row
		open := func(ctx context.Context) iter.Seq2[*synodpb.WatchTableResponse, *Error] {
			rows = nil
			request := &synodpb.WatchTableRequest{Table: t.name, Prefix: prefix, After: after, Position: position}
			return messages(ctx, t.client.tables.WatchTable, request)
		}
		receive := func(message *synodpb.WatchTableResponse) bool {
			accepted = true
			if rows = appendRows(rows, message.GetRows()); message.Through == nil {
				return true
			}
			last = TableUpdate{Through: message.GetThrough(), Position: message.GetPosition()}
			update := TableUpdate{Reset: after == nil, Rows: rows, Through: last.Through, Position: last.Position}
			after, position, rows = message.Through, message.GetPosition(), nil
			t.client.NotBefore(last.Through)
			isNews := update.Reset || len(update.Rows) > 0 || !isCurrent
			isCurrent = true
			return !isNews || yield(update, nil)
		}
		stale := func() bool {
			isNews := isCurrent
			isCurrent = false
			return !isNews || yield(TableUpdate{Stale: true, Through: last.Through, Position: last.Position}, nil)
		}
		err := follow(ctx, t.client, cmp.Or(t.validate(), validText("prefix", prefix)), open, receive, stale)
		// Before any row of a list, it means that the log has lost rows, which another attempt cannot change.
		for err != nil && err.Reason == ErrCompacted && accepted {
			after, position, accepted = nil, "", false
			err = follow(ctx, t.client, nil, open, receive, stale)
		}
		if err != nil {
			yield(TableUpdate{}, err)
		}
	}
}
