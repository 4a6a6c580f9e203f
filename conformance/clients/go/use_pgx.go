// pgx: binary COPY, batches, savepoints, arrays and JSON, notifications, large objects, cancel.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
)

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func expect(got, wanted any) {
	if fmt.Sprint(got) != fmt.Sprint(wanted) {
		panic(fmt.Sprint("got ", got, ", wanted ", wanted))
	}
}

func state(_ any, err error) string {
	var failure *pgconn.PgError
	expect(errors.As(err, &failure), true)
	return failure.Code
}

func main() {
	ctx := context.Background()
	conn, other := must(pgx.Connect(ctx, "")), must(pgx.Connect(ctx, ""))
	must(conn.Exec(ctx, "CREATE TABLE item (id int8 PRIMARY KEY, tags text[], facts jsonb, made timestamptz)"))
	rows := pgx.CopyFromSlice(1000, func(n int) ([]any, error) {
		return []any{n, []string{"a", "ä"}, map[string]int{"n": n}, time.Unix(int64(n), 0)}, nil
	})
	expect(must(conn.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"id", "tags", "facts", "made"}, rows)), 1000)

	batch := &pgx.Batch{}
	batch.Queue("DELETE FROM item WHERE id = ANY ($1)", []int64{1, 2})
	batch.Queue("SELECT tags, facts, made FROM item WHERE id > $1 ORDER BY id LIMIT 1", 0)
	results := conn.SendBatch(ctx, batch)
	expect(must(results.Exec()).RowsAffected(), 2)
	tags, facts, made := []string{}, map[string]int{}, time.Time{}
	expect(results.QueryRow().Scan(&tags, &facts, &made), nil)
	expect([]any{tags, facts, made.Unix()}, "[[a ä] map[n:3] 3]")
	expect(results.Close(), nil)

	must(other.Exec(ctx, "LISTEN news"))
	tx := must(conn.Begin(ctx))
	inner := must(tx.Begin(ctx))
	expect(state(inner.Exec(ctx, "INSERT INTO item VALUES ($1)", 3)), "23505")
	expect(inner.Rollback(ctx), nil)
	objects := tx.LargeObjects()
	object := must(objects.Open(ctx, must(objects.Create(ctx, 0)), pgx.LargeObjectModeWrite))
	must(object.Write([]byte("large")))
	must(object.Seek(1, io.SeekStart))
	expect(string(must(io.ReadAll(object))), "arge")
	must(tx.Exec(ctx, "SELECT pg_notify('news', $1)", "done"))
	expect(tx.Commit(ctx), nil)
	expect(must(other.WaitForNotification(ctx)).Payload, "done")

	go func() {
		for range time.Tick(100 * time.Millisecond) {
			conn.PgConn().CancelRequest(ctx)
		}
	}()
	expect(state(conn.Exec(ctx, "SELECT pg_sleep(1000)")), "57014")
}
