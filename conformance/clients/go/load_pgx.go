// Four connections count their transactions until standard input ends. They never reconnect, and any error is fatal.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v4"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func count(name string) {
	ctx := context.Background()
	connection, err := pgx.Connect(ctx, "host=localhost sslmode=verify-full")
	check(err)
	for wanted := 1; ; wanted++ {
		var got int
		step := func(on interface {
			QueryRow(context.Context, string, ...any) pgx.Row
		}) error {
			return on.QueryRow(ctx, "SELECT step($1)", name).Scan(&got)
		}
		if wanted%2 == 0 {
			check(connection.BeginFunc(ctx, func(tx pgx.Tx) error { return step(tx) }))
		} else {
			check(step(connection))
		}
		if got != wanted {
			log.Fatalf("%s: transaction %d counted %d", name, wanted, got)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func main() {
	for number := 0; number < 4; number++ {
		go count(fmt.Sprint("pgx ", number))
	}
	_, err := io.ReadAll(os.Stdin)
	check(err)
}
