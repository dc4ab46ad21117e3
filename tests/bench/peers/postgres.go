package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
)

// maxConnections is PostgreSQL's default connection limit, less the reserved connections.
const maxConnections = 96

func postgresPool(server string, connections int) (*pgxpool.Pool, error) {
	address := fmt.Sprintf("postgres://postgres@%s/postgres?sslmode=disable&pool_max_conns=%d", server, connections)
	return pgxpool.New(context.Background(), address)
}

// postgres inserts rows. A connection runs one statement at a time, so each client gets its own, up to the limit.
func postgres(server string) (call, error) {
	if *work != "append" {
		return nil, errors.New("only appends are measured")
	}
	pool, err := postgresPool(server, max(1, min(*clients, maxConnections)/(*connections)))
	if err != nil {
		return nil, err
	}
	value := []byte(strings.Repeat("x", *size))
	if *batch == 1 {
		return func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "INSERT INTO log (payload) VALUES ($1)", value)
			return err
		}, nil
	}
	values := make([][]byte, *batch)
	for at := range values {
		values[at] = value
	}
	return func(ctx context.Context) error {
		_, err := pool.Exec(ctx, "INSERT INTO log (payload) SELECT unnest($1::bytea[])", values)
		return err
	}, nil
}

// postgresLeader creates the table if needed. The first server is the primary.
func postgresLeader(servers []string) (int, error) {
	pool, err := postgresPool(servers[0], 1)
	if err != nil {
		return 0, err
	}
	defer pool.Close()
	table := "CREATE TABLE IF NOT EXISTS log (index bigserial PRIMARY KEY, payload bytea NOT NULL)"
	_, err = pool.Exec(context.Background(), table)
	return 0, err
}
