package main

import (
	"context"
	"fmt"
)

// tables are the operations of an SQL database, on tables without an index.
type tables interface {
	// create creates a table with eventColumns.
	create(ctx context.Context, table string) error
	// append inserts rows in one transaction.
	append(ctx context.Context, table string, events []event) error
	// summarize runs the query summary.
	summarize(ctx context.Context, table string) (count, average float64, err error)
}

type event struct {
	ID   int64   `json:"id"`
	Name string  `json:"name"`
	V    float64 `json:"v"`
}

const (
	eventColumns = "(id BIGINT, name VARCHAR, v FLOAT8)"
	summary      = "SELECT count(*), avg(v) FROM "
	summarized   = 15_000
)

var tableRows = []row[tables]{
	appends(1, 1), appends(64, 1),
	appends(4, 100), appends(64, 100),
	summaries(1), summaries(16), summaries(64),
}

// events returns rows with consecutive ids. The average of v is 49.5 in each hundred of them.
func events(first, count int) []event {
	made := make([]event, count)
	for place := range made {
		id := first + place
		made[place] = event{int64(id), fmt.Sprint("name-", id%1000), float64(id % 100)}
	}
	return made
}

// appends counts transactions.
func appends(clients, count int) row[tables] {
	name := named("insert 1 row", clients)
	if count > 1 {
		name = named(fmt.Sprintf("insert %d rows at once", count), clients)
	}
	return row[tables]{name, func(ctx context.Context, on tables, watch watch) sample {
		table := fmt.Sprintf("appended_%d_%d", clients, count)
		if err := on.create(ctx, table); err != nil {
			return failed(err)
		}
		return load(ctx, clients, watch, func(ctx context.Context, client, number int) (int, error) {
			return 1, on.append(ctx, table, events((number*clients+client)*count, count))
		})
	}}
}

func summaries(clients int) row[tables] {
	return row[tables]{named("count and avg of 15,000 rows", clients), func(ctx context.Context, on tables, watch watch) sample {
		table := fmt.Sprint("summarized_", clients)
		if err := on.create(ctx, table); err != nil {
			return failed(err)
		}
		if err := on.append(ctx, table, events(0, summarized)); err != nil {
			return failed(err)
		}
		return load(ctx, clients, watch, func(ctx context.Context, _, _ int) (int, error) {
			count, average, err := on.summarize(ctx, table)
			if err == nil && (count != summarized || average != 49.5) {
				err = fmt.Errorf("a wrong answer: %v rows, average %v", count, average)
			}
			return 1, err
		})
	}}
}
