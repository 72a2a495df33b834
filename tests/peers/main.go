// peers compares Raftduck's keys and single rows with etcd's keys, its tables with PostgreSQL's, and its queues with work
// queues of NATS JetStream, in one run on one machine and disk. Run `cargo xtask peers`, or in this folder
//
//	go build -o /tmp/peers . && /tmp/peers --raftduck ../../target/release/raftduck
//
// Each system has three processes on loopback, stores everything three times on disk, and is used through its normal
// client. Only one system runs at a time, since idle ones need CPU time too, and each starts with an empty folder. NATS
// is measured twice: with a sync before each acknowledgement, as in Raftduck and etcd, and with its default, a sync
// every two minutes. The load comes from this process and uses the same CPUs as the servers, so the ratios say more
// than the rates. If others use the machine too, the servers' CPU time per operation says most.
//
// Prometheus' samples are also sent to VictoriaMetrics and InfluxDB 1, if victoria-metrics and influxd are in PATH. Each
// of these is one process with one copy.
//
// If a peer's module is not available, the tag noetcd, nonats or nopostgres builds the program without it, and its rows
// are shown as skipped, like PostgreSQL's if its server is not installed. All processes that this one started end with it, however it ends.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

// options are the flags.
type options struct {
	raftduck, data  string
	port            int
	seconds, rounds int
	samples         int
	only            *regexp.Regexp
	// How long the preparation of a row may take.
	preparing time.Duration
}

// system is one of the compared systems, with a client of type S. start is nil if the system is not available.
type system[S any] struct {
	name  string
	start func(ctx context.Context, group *group) (S, error)
}

// row is one thing to measure.
type row[S any] struct {
	name string
	run  func(ctx context.Context, on S, watch watch) sample
}

// line is the result of a row on one system.
type line struct {
	Row    string `json:"row"`
	System string `json:"system"`
	sample
	// Raftduck's rate divided by this system's.
	Ratio float64 `json:"ratio,omitempty"`
}

func main() {
	if len(os.Args) > 2 && os.Args[1] == "member" {
		fail(member(os.Args[2], os.Args[3:]))
		return
	}
	asked := options{preparing: time.Minute}
	flag.StringVar(&asked.raftduck, "raftduck", "raftduck", "the `program`")
	flag.StringVar(&asked.data, "data", ".", "the `folder` on whose disk the data are kept meanwhile")
	flag.IntVar(&asked.port, "base-port", 21000, "the first of 102 `ports` to use")
	flag.IntVar(&asked.seconds, "seconds", 5, "how long each row is measured on each system")
	flag.IntVar(&asked.rounds, "rounds", 1, "how often all is measured; the figures are of each row's middle round")
	flag.IntVar(&asked.samples, "samples", 5_000_000, "how many of Prometheus' samples each system gets")
	only := flag.String("only", "", "measure only what matches the `pattern`, such as \"raftduck: put\"")
	asJSON := flag.Bool("json", false, "print JSON")
	flag.Parse()
	var err error
	asked.only, err = regexp.Compile(*only)
	fail(err)
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	lines, err := measure(ctx, asked)
	cancel()
	fail(err)
	if *asJSON {
		fail(json.NewEncoder(os.Stdout).Encode(lines))
	} else {
		fail(table(os.Stdout, lines))
	}
}

func fail(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

func measure(ctx context.Context, asked options) ([]line, error) {
	ourKeys := func(ctx context.Context, group *group) (keys, error) {
		return startRaftduck(ctx, group, asked.raftduck)
	}
	ourTables := func(ctx context.Context, group *group) (tables, error) {
		return startRaftduck(ctx, group, asked.raftduck)
	}
	ourJobs := func(ctx context.Context, group *group) (jobs, error) {
		return startRaftduck(ctx, group, asked.raftduck)
	}
	ofKeys, err := compare(ctx, asked, []system[keys]{{"raftduck", ourKeys}, etcd}, keyRows)
	if err != nil {
		return nil, err
	}
	ofTables, err := compare(ctx, asked, []system[tables]{{"raftduck", ourTables}, postgres}, tableRows)
	if err != nil {
		return nil, err
	}
	ofProtocol, err := compareProtocol(ctx, asked)
	if err != nil {
		return nil, err
	}
	ofJobs, err := compare(ctx, asked, []system[jobs]{{"raftduck", ourJobs}, nats, natsUnsynced}, jobRows)
	if err != nil {
		return nil, err
	}
	ofSamples, err := compareSamples(ctx, asked)
	return slices.Concat(ofKeys, ofTables, ofProtocol, ofJobs, ofSamples), err
}

// compare measures all rows on one system after the other. Another system is first in each round.
func compare[S any](ctx context.Context, asked options, systems []system[S], rows []row[S]) ([]line, error) {
	samples := map[string][]sample{}
	for turn := range asked.rounds * len(systems) {
		system := systems[(turn+turn/len(systems))%len(systems)]
		wanted := slices.DeleteFunc(slices.Clone(rows), func(row row[S]) bool {
			return system.start == nil || !asked.only.MatchString(system.name+": "+row.name)
		})
		if len(wanted) == 0 {
			continue
		}
		if err := alone(ctx, asked, system, wanted, samples); err != nil {
			return nil, fmt.Errorf("%s: %w", system.name, err)
		}
	}
	var lines []line
	for _, row := range rows {
		ours := 0.0
		for _, system := range systems {
			title := system.name + ": " + row.name
			if !asked.only.MatchString(title) {
				continue
			}
			line, of := line{Row: row.name, System: system.name}, samples[title]
			if len(of) > 0 {
				slices.SortFunc(of, func(a, b sample) int { return cmp.Compare(a.PerSecond, b.PerSecond) })
				line.sample = of[len(of)/2]
			}
			if system.name == "raftduck" {
				ours = line.PerSecond
			} else if line.PerSecond > 0 {
				line.Ratio = ours / line.PerSecond
			}
			lines = append(lines, line)
		}
	}
	return lines, nil
}

// alone starts a system, measures rows on it, and stops it again.
func alone[S any](ctx context.Context, asked options, system system[S], rows []row[S], samples map[string][]sample) error {
	folder, err := os.MkdirTemp(asked.data, "peers-")
	if err != nil {
		return err
	}
	group := &group{folder: folder, port: asked.port}
	defer group.stop()
	on, broken := system.start(ctx, group)
	for _, row := range rows {
		title := system.name + ": " + row.name
		if broken != nil {
			samples[title] = append(samples[title], failed(broken))
			continue
		}
		fmt.Fprintln(os.Stderr, title)
		length := time.Duration(asked.seconds) * time.Second
		bounded, cancel := context.WithTimeout(ctx, 2*length+asked.preparing)
		samples[title] = append(samples[title], row.run(bounded, on, watch{length, group.taken}))
		cancel()
		if ctx.Err() != nil {
			break
		}
	}
	return ctx.Err()
}

func table(to io.Writer, lines []line) error {
	columns := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "row\tsystem\tper second\tp50 ms\tp99 ms\tserver µs\tbytes each\tours/theirs\terrors")
	last := ""
	for _, line := range lines {
		name := line.Row
		if name == last {
			name = ""
		}
		last = line.Row
		if line.Calls == 0 && line.Errors == 0 {
			fmt.Fprintf(columns, "%s\t%s\tskipped: not available\n", name, line.System)
			continue
		}
		fmt.Fprintf(columns, "%s\t%s\t%.0f\t%.2f\t%.2f\t%.1f\t", name, line.System, line.PerSecond, line.P50, line.P99, line.Processor)
		if line.Bytes > 0 {
			fmt.Fprintf(columns, "%.2f", line.Bytes)
		}
		fmt.Fprint(columns, "\t")
		if line.Ratio > 0 {
			fmt.Fprintf(columns, "%.2f", line.Ratio)
		}
		fmt.Fprint(columns, "\t")
		if line.Errors > 0 {
			fmt.Fprintf(columns, "%d, first: %s", line.Errors, strings.Join(strings.Fields(line.FirstError), " "))
		}
		fmt.Fprintln(columns)
	}
	return columns.Flush()
}
