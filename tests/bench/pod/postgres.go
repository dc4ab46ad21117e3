package main

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"synod.dev/tests/bench/turn"
)

const uniqueViolation = "23505"

// warmBackend touches all of the table and its index. A new backend is slow until it has mapped the shared buffers, which the
// kernel does for 16 pages at a time.
const warmBackend = `SELECT count(payload) FROM events
	WHERE stream = ANY (ARRAY(SELECT 'account:' || n FROM generate_series(0, 100000, 40) n))`

// postgresClient sends each statement in one round trip, without BEGIN. pgx prepares it once for each connection.
type postgresClient struct{ *pgx.Conn }

func connectPostgres(server string) (client, error) {
	connection, err := pgx.Connect(ctx, "postgres://postgres@"+server+"/postgres?sslmode=disable")
	if err != nil {
		return nil, err
	}
	_, err = connection.Exec(ctx, warmBackend)
	return postgresClient{connection}, err
}

func (postgresClient) isExclusive() {}

// leads always succeeds, because every pod connects to the primary. The harness asks the primary's own pod first.
func (postgresClient) leads() error { return nil }

func (p postgresClient) append(stream string) error {
	_, err := p.Exec(ctx, "INSERT INTO log (stream, type, payload) VALUES ($1, $2, $3)", stream, entryType, payload())
	return err
}

func (p postgresClient) fill(first, streams int) error {
	rows := pgx.CopyFromSlice(turn.FillBatch, func(at int) ([]any, error) {
		number := first + at
		return []any{accountName(number % streams), number/streams + 1, entryType, payload()}, nil
	})
	_, err := p.CopyFrom(ctx, pgx.Identifier{"events"}, []string{"stream", "version", "type", "payload"}, rows)
	return err
}

func (p postgresClient) finishFill() error {
	_, err := p.Exec(ctx, "VACUUM (FREEZE, ANALYZE) events")
	return err
}

// load returns the length of the stream, which is also its version.
func (p postgresClient) load(stream string) (int, error) {
	rows, err := p.Query(ctx, "SELECT version, time, type, payload FROM events WHERE stream = $1 ORDER BY version", stream)
	if err != nil {
		return 0, err
	}
	var version int
	_, err = pgx.ForEachRow(rows, []any{&version, new(time.Time), new(string), new([]byte)}, func() error { return nil })
	return version, err
}

func (p postgresClient) command(stream string) (int, error) {
	const insert = "INSERT INTO events (stream, version, type, payload) VALUES ($1, $2, $3, $4)"
	for {
		version, err := p.load(stream)
		if err != nil {
			return 0, err
		}
		_, err = p.Exec(ctx, insert, stream, version+1, entryType, payload())
		if failure, ok := errors.AsType[*pgconn.PgError](err); !ok || failure.Code != uniqueViolation {
			return version, err
		}
	}
}
