//go:build !nopostgres

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"
)

// postgres is a primary with two standbys. A commit waits until one of them has synced it, as with Raft.
var postgres = func() system[tables] {
	// Debian keeps the server's programs out of PATH.
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if program, err := exec.LookPath("pg_basebackup"); err == nil && len(found) == 0 {
		found = append(found, program)
	}
	if len(found) == 0 {
		return system[tables]{name: "postgres"}
	}
	return system[tables]{"postgres", func(ctx context.Context, group *group) (tables, error) {
		return startPostgres(ctx, group, filepath.Dir(found[len(found)-1]))
	}}
}()

// postgresClients have one connection each to the primary, and prepare each statement once.
type postgresClients struct{ pool *pgxpool.Pool }

func startPostgres(ctx context.Context, group *group, programs string) (tables, error) {
	// For the user that it runs as.
	if err := os.Chmod(group.folder, 0o777); err != nil {
		return nil, err
	}
	port := strconv.Itoa(group.port)
	// start fills a member's folder with a program of PostgreSQL, and starts a server on it.
	start := func(number int, program string, arguments ...string) error {
		folder := filepath.Join(group.folder, fmt.Sprint("postgres-", number))
		fill := exec.CommandContext(ctx, filepath.Join(programs, program), append(arguments, "-D", folder, "-U", "peers")...)
		if words, err := unprivileged(fill).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", program, err, words)
		}
		return group.start("unprivileged", filepath.Join(programs, "postgres"), "-D", folder, "-h", "127.0.0.1", "-k", "",
			"-p", strconv.Itoa(group.port+number), "-c", "synchronous_standby_names=ANY 1 (*)")
	}
	if err := start(0, "initdb", "--auth=trust", "--no-locale", "--encoding=UTF8"); err != nil {
		return nil, err
	}
	pool, err := pgxpool.New(ctx, "postgres://peers@127.0.0.1:"+port+"/postgres?sslmode=disable&pool_max_conns=64")
	if err != nil {
		return nil, err
	}
	if err := group.wait(ctx, pool.Ping); err != nil {
		return nil, err
	}
	for standby := 1; standby <= 2; standby++ {
		err := start(standby, "pg_basebackup", "-h", "127.0.0.1", "-p", port, "--write-recovery-conf", "--checkpoint=fast")
		if err != nil {
			return nil, err
		}
	}
	return postgresClients{pool}, group.wait(ctx, func(ctx context.Context) error {
		const both = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum' HAVING count(*) = 2"
		return pool.QueryRow(ctx, both).Scan()
	})
}

func (p postgresClients) create(ctx context.Context, table string) error {
	_, err := p.pool.Exec(ctx, "CREATE TABLE "+table+" "+eventColumns)
	return err
}

func (p postgresClients) append(ctx context.Context, table string, events []event) error {
	ids, names, values := make([]int64, len(events)), make([]string, len(events)), make([]float64, len(events))
	for place, event := range events {
		ids[place], names[place], values[place] = event.ID, event.Name, event.V
	}
	insert := "INSERT INTO " + table + " SELECT * FROM unnest($1::BIGINT[], $2::VARCHAR[], $3::FLOAT8[])"
	_, err := p.pool.Exec(ctx, insert, ids, names, values)
	return err
}

func (p postgresClients) summarize(ctx context.Context, table string) (count, average float64, err error) {
	err = p.pool.QueryRow(ctx, summary+table).Scan(&count, &average)
	return count, average, err
}
