package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

func raftduckSeries(program string) system[*seriesStore] {
	return system[*seriesStore]{"raftduck", func(ctx context.Context, group *group) (*seriesStore, error) {
		r, err := startRaftduck(ctx, group, program)
		if err != nil {
			return nil, err
		}
		compact := func(ctx context.Context) (float64, error) { return r.compact(ctx, group.port) }
		return &seriesStore{writeURL: r.url + "/api/v1/write", readURL: r.url + "/api/v1/read", compact: compact, query: r.series}, nil
	}}
}

func (r *raftduck) series(ctx context.Context, of *series, start, end time.Time) ([]float64, error) {
	labels := `{` + joinLabels(of.labels, "%q:%q", ",") + `}`
	const query = "SELECT ts, value FROM metric_samples WHERE name = '%s' AND labels = '%s' AND ts BETWEEN '%s' AND '%s' ORDER BY ts"
	sql := fmt.Sprintf(query, of.name, labels, start.Format(time.DateTime), end.Format(time.DateTime))
	body, err := r.call(ctx, "POST", "/v1/sql", fmt.Sprintf(`{"sql": %q}`, sql))
	if err != nil {
		return nil, err
	}
	var found struct{ Rows [][2]any }
	err = json.Unmarshal(body, &found)
	return secondColumn(found.Rows), err
}

// compact returns the average size of the workers' files, with the free space in them.
func (r *raftduck) compact(ctx context.Context, port int) (float64, error) {
	const workers = 3
	var sizes [workers]float64
	onAll := func(do func(worker int, url string) error) error {
		return each(workers, func(worker int) error { return do(worker, loopback(port+1+worker)) })
	}
	// Workers count these rows once a second.
	time.Sleep(2 * time.Second)
	err := onAll(func(_ int, url string) error { return untilZero(ctx, url, "raftduck_compaction_pending_rows") })
	// No statement begins a checkpoint, but this many rows do. A checkpoint that has begun before them does not count.
	for round := 0; round < 2 && err == nil; round++ {
		const checkpoints, rows = "raftduck_checkpoints_total", `{"sql": "INSERT INTO measured SELECT NULL, NULL FROM range(250000)"}`
		var before [workers]float64
		err = onAll(func(worker int, url string) (err error) {
			before[worker], err = metric(ctx, url, checkpoints)
			return err
		})
		if err == nil {
			_, err = r.call(ctx, "POST", "/v1/sql", rows)
		}
		if err != nil {
			break
		}
		err = onAll(func(worker int, url string) (err error) {
			if err = untilMetric(ctx, url, checkpoints, func(now float64) bool { return now > before[worker] }); err == nil {
				sizes[worker], err = metric(ctx, url, `raftduck_storage_bytes{part="rows"}`)
			}
			return err
		})
	}
	return (sizes[0] + sizes[1] + sizes[2]) / workers, err
}

// victoriaMetrics keeps one copy, and acknowledges samples while they are only in memory.
var victoriaMetrics = installed("victoriametrics", "victoria-metrics", func(ctx context.Context, group *group, program string) (*seriesStore, error) {
	server, folder := loopback(group.port), filepath.Join(group.folder, "data")
	err := group.start("program", program, "-httpListenAddr", strings.TrimPrefix(server, "http://"), "-storageDataPath", folder,
		"-retentionPeriod", "100y", "-search.disableCache")
	if err != nil {
		return nil, err
	}
	get := func(ctx context.Context, path string) error {
		_, _, err := post(ctx, server+path, form, nil)
		return err
	}
	flush := func(ctx context.Context) error { return get(ctx, "/internal/force_flush") }
	compact := func(ctx context.Context) (float64, error) {
		if err := get(ctx, "/internal/force_merge"); err != nil {
			return 0, err
		}
		// The merge begins in the background, and metrics are cached for a second.
		time.Sleep(2 * time.Second)
		if err := untilZero(ctx, server, "vm_active_force_merges"); err != nil {
			return 0, err
		}
		return metric(ctx, server, "vm_data_size_bytes")
	}
	query := func(ctx context.Context, of *series, start, end time.Time) ([]float64, error) {
		match := url.QueryEscape(of.name + "{" + joinLabels(of.labels, "%s=%q", ",") + "}")
		body, _, err := post(ctx, server+"/api/v1/export", form, fmt.Appendf(nil, "match[]=%s&start=%d&end=%d", match, start.Unix(), end.Unix()))
		var values []float64
		for lines := json.NewDecoder(bytes.NewReader(body)); err == nil && lines.More(); {
			var block struct{ Values []float64 }
			err = lines.Decode(&block)
			values = append(values, block.Values...)
		}
		return values, err
	}
	store := &seriesStore{writeURL: server + "/api/v1/write", flush: flush, compact: compact, query: query}
	return store, group.wait(ctx, func(ctx context.Context) error { return get(ctx, "/health") })
})

// The defaults, except for addresses, statistics and logs, and that an idle shard is compacted at once.
const influxSettings = `reporting-enabled = false
bind-address = "127.0.0.1:%[3]d"
[meta]
dir = "%[1]s/meta"
[data]
dir = "%[1]s/data"
wal-dir = "%[1]s/wal"
query-log-enabled = false
cache-snapshot-write-cold-duration = "2s"
compact-full-write-cold-duration = "3s"
[monitor]
store-enabled = false
[http]
bind-address = "127.0.0.1:%[2]d"
log-enabled = false
`

// influxDB is version 1. It keeps one copy, and syncs its log before it acknowledges.
var influxDB = installed("influxdb", "influxd", func(ctx context.Context, group *group, program string) (*seriesStore, error) {
	server, settings := loopback(group.port), filepath.Join(group.folder, "influxdb.conf")
	if err := os.WriteFile(settings, fmt.Appendf(nil, influxSettings, group.folder, group.port, group.port+1), 0o600); err != nil {
		return nil, err
	}
	if err := group.start("program", program, "-config", settings); err != nil {
		return nil, err
	}
	run := func(ctx context.Context, statement string) ([]byte, error) {
		body, _, err := post(ctx, server+"/query", form, []byte("db=peers&q="+url.QueryEscape(statement)))
		return body, err
	}
	compact := func(ctx context.Context) (size float64, err error) {
		err = until(ctx, func() error {
			logged, _ := filesIn(filepath.Join(group.folder, "wal"), ".wal")
			data := filepath.Join(group.folder, "data")
			// All samples are in one shard, whose files have up to 2 GB.
			if tables, count := filesIn(data, ".tsm"); logged > 0 || count != 1+int(tables/2e9) {
				return fmt.Errorf("%d files and a log of %v bytes are not compacted", count, logged)
			}
			size, _ = filesIn(data, "")
			return nil
		})
		return size, err
	}
	query := func(ctx context.Context, of *series, start, end time.Time) (values []float64, err error) {
		const query = `SELECT value FROM %q WHERE %s AND time > %d AND time < %d`
		body, err := run(ctx, fmt.Sprintf(query, of.name, joinLabels(of.labels, "%q = '%s'", " AND "), start.UnixNano(), end.UnixNano()))
		if err != nil {
			return nil, err
		}
		var found struct {
			Results [1]struct{ Series [1]struct{ Values [][2]any } }
		}
		err = json.Unmarshal(body, &found)
		return secondColumn(found.Results[0].Series[0].Values), err
	}
	store := &seriesStore{writeURL: server + "/api/v1/prom/write?db=peers", readURL: server + "/api/v1/prom/read?db=peers",
		compact: compact, query: query}
	return store, group.wait(ctx, func(ctx context.Context) error {
		_, err := run(ctx, "CREATE DATABASE peers")
		return err
	})
})

// installed returns a system that is available if its program is in PATH.
func installed(name, program string, start func(context.Context, *group, string) (*seriesStore, error)) system[*seriesStore] {
	path, err := exec.LookPath(program)
	if err != nil {
		return system[*seriesStore]{name: name}
	}
	return system[*seriesStore]{name, func(ctx context.Context, group *group) (*seriesStore, error) { return start(ctx, group, path) }}
}

func loopback(port int) string { return fmt.Sprint("http://127.0.0.1:", port) }

func joinLabels(labels []label, format, separator string) string {
	texts := make([]string, len(labels))
	for place, label := range labels {
		texts[place] = fmt.Sprintf(format, label.name, label.value)
	}
	return strings.Join(texts, separator)
}

func secondColumn(rows [][2]any) (values []float64) {
	for _, row := range rows {
		if value, is := row[1].(float64); is {
			values = append(values, value)
		}
	}
	return values
}

// metric returns the sum of a server's series that begin with prefix.
func metric(ctx context.Context, server, prefix string) (sum float64, err error) {
	body, _, err := post(ctx, server+"/metrics", form, nil)
	if err != nil {
		return 0, err
	}
	missing := fmt.Errorf("%s has no metric %s", server, prefix)
	for text := range strings.Lines(string(body)) {
		if words := strings.Fields(text); strings.HasPrefix(text, prefix) {
			value, err := strconv.ParseFloat(words[len(words)-1], 64)
			if err != nil {
				return 0, err
			}
			sum, missing = sum+value, nil
		}
	}
	return sum, missing
}

func untilMetric(ctx context.Context, server, prefix string, isReached func(float64) bool) error {
	for {
		value, err := metric(ctx, server, prefix)
		if err != nil || isReached(value) {
			return err
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func untilZero(ctx context.Context, server, prefix string) error {
	return untilMetric(ctx, server, prefix, func(value float64) bool { return value == 0 })
}

// filesIn returns the size and the number of the files below a folder whose names end in suffix.
func filesIn(folder, suffix string) (size float64, count int) {
	// Files vanish while they are compacted.
	_ = filepath.Walk(folder, func(path string, file fs.FileInfo, err error) error {
		if err == nil && !file.IsDir() && strings.HasSuffix(path, suffix) {
			size, count = size+float64(file.Size()), count+1
		}
		return nil
	})
	return size, count
}
