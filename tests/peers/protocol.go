//go:build !nopostgres

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	copiedRows = 5_000_000
	// `raftduck dev` serves PostgreSQL's protocol this far above its base port.
	postgresPortOffset = 100
)

var pgbenchRate = regexp.MustCompile(`tps = ([\d.]+)`)

// compareProtocol measures both systems with the same clients: PostgreSQL's own.
func compareProtocol(ctx context.Context, asked options) ([]line, error) {
	ours := system[postgresClients]{"raftduck", func(ctx context.Context, group *group) (postgresClients, error) {
		if _, err := startRaftduck(ctx, group, asked.raftduck); err != nil {
			return postgresClients{}, err
		}
		url := fmt.Sprintf("postgres://peers:%s@127.0.0.1:%d/raftduck?sslmode=disable", token, group.port+postgresPortOffset)
		pool, err := pgxpool.New(ctx, url)
		return postgresClients{pool}, err
	}}
	theirs := system[postgresClients]{name: postgres.name}
	if postgres.start != nil {
		theirs.start = func(ctx context.Context, group *group) (postgresClients, error) {
			started, err := postgres.start(ctx, group)
			clients, _ := started.(postgresClients)
			return clients, err
		}
	}
	insert := "\\set id random(1, 1000000000)\nINSERT INTO inserted VALUES (:id, 'name', 1.5)"
	return compare(ctx, asked, []system[postgresClients]{ours, theirs}, []row[postgresClients]{
		pgbench("insert 1 row", 64, "inserted", insert),
		pgbench("count and avg of 15,000 rows", 1, "summarized_1", summary+"summarized_1"),
		pgbench("count and avg of 15,000 rows", 16, "summarized_16", summary+"summarized_16"),
		{"COPY of 5 million rows as CSV", copyRows},
	})
}

// eventsAsCSV returns the first count events.
func eventsAsCSV(count int) []byte {
	var data []byte
	for _, event := range events(0, count) {
		data = fmt.Appendf(data, "%d,%s,%v\n", event.ID, event.Name, event.V)
	}
	return data
}

// load creates a table, and fills it with one COPY.
func (p postgresClients) load(ctx context.Context, table string, csv []byte) error {
	if err := p.create(ctx, table); err != nil {
		return err
	}
	return p.pool.AcquireFunc(ctx, func(pooled *pgxpool.Conn) error {
		_, err := pooled.Conn().PgConn().CopyFrom(ctx, bytes.NewReader(csv), "COPY "+table+" FROM STDIN (FORMAT csv)")
		return err
	})
}

// copyRows counts rows. Its time ends when the COPY is acknowledged.
func copyRows(ctx context.Context, on postgresClients, watch watch) sample {
	csv := eventsAsCSV(copiedRows)
	before, begin := watch.taken(), time.Now()
	if err := on.load(ctx, "copied", csv); err != nil {
		return failed(err)
	}
	seconds, used := time.Since(begin).Seconds(), watch.taken()-before
	count, average, err := on.summarize(ctx, "copied")
	if err != nil {
		return failed(err)
	}
	if count != copiedRows || average != 49.5 {
		return failed(fmt.Errorf("a wrong answer: %v rows, average %v", count, average))
	}
	return sample{PerSecond: copiedRows / seconds, P50: seconds * 1000, P99: seconds * 1000, Calls: 1,
		Processor: float64(used.Microseconds()) / copiedRows}
}

// pgbench runs a script as prepared statements, on a new table with 15,000 rows.
func pgbench(what string, clients int, table, script string) row[postgresClients] {
	return row[postgresClients]{named("pgbench: "+what, clients), func(ctx context.Context, on postgresClients, watch watch) sample {
		if _, err := exec.LookPath("pgbench"); err != nil {
			return sample{}
		}
		if err := on.load(ctx, table, eventsAsCSV(summarized)); err != nil {
			return failed(err)
		}
		logs, err := os.MkdirTemp("", "pgbench-")
		if err != nil {
			return failed(err)
		}
		defer os.RemoveAll(logs)
		server := on.pool.Config().ConnConfig
		command := exec.CommandContext(ctx, "pgbench", "--no-vacuum", "--protocol=prepared", "--file=-", "--log",
			fmt.Sprint("--client=", clients), fmt.Sprint("--time=", int(watch.length.Seconds())),
			"--host="+server.Host, fmt.Sprint("--port=", server.Port), "--username="+server.User, server.Database)
		command.Dir, command.Stdin = logs, strings.NewReader(script)
		command.Env = append(os.Environ(), "PGPASSWORD="+server.Password)
		before := watch.taken()
		output, err := command.CombinedOutput()
		used := watch.taken() - before
		rate, times := pgbenchRate.FindSubmatch(output), loggedMillis(logs)
		if err != nil || rate == nil || len(times) == 0 {
			return failed(fmt.Errorf("pgbench: %v: %.300s", err, output))
		}
		perSecond, err := strconv.ParseFloat(string(rate[1]), 64)
		if err != nil {
			return failed(err)
		}
		return sample{PerSecond: perSecond, P50: times[len(times)/2], P99: times[len(times)*99/100], Calls: len(times),
			Processor: float64(used.Microseconds()) / float64(len(times))}
	}}
}

// loggedMillis returns the times of the transactions in pgbench's logs, in ascending order.
func loggedMillis(folder string) []float64 {
	var times []float64
	files, _ := filepath.Glob(filepath.Join(folder, "*"))
	for _, file := range files {
		log, _ := os.ReadFile(file)
		for entry := range strings.Lines(string(log)) {
			var client, number, micros int
			if _, err := fmt.Sscan(entry, &client, &number, &micros); err == nil {
				times = append(times, float64(micros)/1000)
			}
		}
	}
	slices.Sort(times)
	return times
}
