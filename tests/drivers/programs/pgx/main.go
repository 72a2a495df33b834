// The scenario of scenario.py with pgx.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func value[T any](conn *pgx.Conn, sql string, arguments ...any) T {
	return must(pgx.CollectOneRow(must(conn.Query(context.Background(), sql, arguments...)), pgx.RowTo[T]))
}

func sqlstate(_ pgconn.CommandTag, err error) string {
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		return failure.Code
	}
	return fmt.Sprint(err)
}

func main() {
	ctx := context.Background()
	conn := must(pgx.Connect(ctx, ""))
	defer conn.Close(ctx)
	count := func() int64 { return value[int64](conn, os.Getenv("COUNT")) }

	fmt.Println("connect", value[string](conn, "SELECT current_database()"))
	must(conn.Exec(ctx, os.Getenv("CREATE")))
	fmt.Println("create", count())
	rows := pgx.CopyFromSlice(100, func(n int) ([]any, error) {
		return []any{n, fmt.Sprint("it's ", n), float64(n) + 0.25, time.Unix(0, 0)}, nil
	})
	must(conn.CopyFrom(ctx, pgx.Identifier{os.Getenv("TABLE")}, []string{"id", "name", "price", "seen"}, rows))
	fmt.Println("load", count())
	fmt.Println("list", value[string](conn, os.Getenv("LIST")))
	fmt.Println("parameters", value[float64](conn, os.Getenv("PRICE"), 7, "it's 7"))
	fmt.Println("error", sqlstate(conn.Exec(ctx, os.Getenv("MISSING"))), count())

	ended := make(chan string)
	go func() { ended <- sqlstate(conn.Exec(ctx, os.Getenv("ENDLESS"))) }()
	for {
		select {
		case code := <-ended:
			fmt.Println("cancel", code, count())
			return
		case <-time.After(time.Second):
			must(0, conn.PgConn().CancelRequest(ctx))
		}
	}
}
