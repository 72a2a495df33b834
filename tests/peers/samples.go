package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	"google.golang.org/protobuf/encoding/protowire"
)

// seriesStore is a database that Prometheus writes to. Functions are nil where the system has no such thing.
type seriesStore struct {
	writeURL, readURL string
	// flush makes the samples that were acknowledged visible.
	flush func(ctx context.Context) error
	// compact returns the bytes of one copy, without its log, once nothing is left to compact.
	compact func(ctx context.Context) (bytes float64, err error)
	// query returns a series' values by the system's own language.
	query reader

	written, compacted *sample
}

type reader func(ctx context.Context, of *series, start, end time.Time) ([]float64, error)

// compareSamples gives all systems the same requests of remote write, and reads single series back.
func compareSamples(ctx context.Context, asked options) ([]line, error) {
	// No system is slower than this.
	const samplesPerSecond = 20_000
	asked.preparing += time.Duration(asked.samples/samplesPerSecond) * time.Second
	data := sync.OnceValue(func() *fleet { return newFleet(asked.samples) })
	reads := func(by func(on *seriesStore) reader) func(context.Context, *seriesStore, watch) sample {
		return func(ctx context.Context, on *seriesStore, watch watch) sample {
			read := by(on)
			if read == nil {
				return sample{}
			}
			if compacted := on.compactOnce(ctx, data(), watch); compacted.Errors > 0 {
				return compacted
			}
			return load(ctx, 1, watch, func(ctx context.Context, _, number int) (int, error) {
				// A prime, so that no series comes twice.
				return 1, data().check(ctx, read, number*7919%len(data().series))
			})
		}
	}
	systems := []system[*seriesStore]{raftduckSeries(asked.raftduck), victoriaMetrics, influxDB}
	return compare(ctx, asked, systems, []row[*seriesStore]{
		{named("samples: remote write", shards), func(ctx context.Context, on *seriesStore, watch watch) sample {
			return on.writeOnce(ctx, data(), watch)
		}},
		{"samples: written and compacted", func(ctx context.Context, on *seriesStore, watch watch) sample {
			return on.compactOnce(ctx, data(), watch)
		}},
		{"samples: one series by a query", reads(func(on *seriesStore) reader { return on.query })},
		{"samples: one series by remote read", reads((*seriesStore).remoteReader)},
	})
}

// writeOnce counts samples. Its time ends when a query sees the last one.
func (s *seriesStore) writeOnce(ctx context.Context, data *fleet, watch watch) sample {
	if s.written != nil {
		return *s.written
	}
	var times [shards][]time.Duration
	before, begin := watch.taken(), time.Now()
	err := each(shards, func(shard int) error {
		for _, request := range data.requests[shard] {
			sent := time.Now()
			if err := s.write(ctx, request); err != nil {
				return err
			}
			times[shard] = append(times[shard], time.Since(sent))
		}
		return nil
	})
	if err == nil && s.flush != nil {
		err = s.flush(ctx)
	}
	for shard := 0; shard < shards && err == nil; shard++ {
		err = until(ctx, func() error { return data.check(ctx, s.query, len(data.series)-1-shard) })
	}
	written := failedOr(err, func() sample {
		return measured(data.samples(), time.Since(begin), watch.taken()-before, slices.Concat(times[:]...))
	})
	s.written = &written
	return written
}

// write retries as Prometheus does.
func (s *seriesStore) write(ctx context.Context, request []byte) (refusal error) {
	err := until(ctx, func() error {
		var status int
		if _, status, refusal = post(ctx, s.writeURL, protobuf, request); status < 500 {
			return nil
		}
		return refusal
	})
	if err != nil {
		return err
	}
	return refusal
}

// compactOnce counts samples, in the time of writing and compacting them: some systems do both at once.
func (s *seriesStore) compactOnce(ctx context.Context, data *fleet, watch watch) sample {
	if s.compacted != nil {
		return *s.compacted
	}
	written, samples := s.writeOnce(ctx, data, watch), float64(data.samples())
	if written.Errors > 0 {
		return written
	}
	before, begin := watch.taken(), time.Now()
	size, err := s.compact(ctx)
	compacted := failedOr(err, func() sample {
		return sample{Calls: 1, Bytes: size / samples, PerSecond: samples / (samples/written.PerSecond + time.Since(begin).Seconds()),
			Processor: written.Processor + float64((watch.taken()-before).Microseconds())/samples}
	})
	s.compacted = &compacted
	return compacted
}

func failedOr(err error, result func() sample) sample {
	if err != nil {
		return failed(err)
	}
	return result()
}

// check reads a series, and compares it with what was sent. VictoriaMetrics rounds to about 12 digits.
func (f *fleet) check(ctx context.Context, read reader, place int) error {
	start, end := f.period()
	wanted, sum := &f.series[place], 0.0
	values, err := read(ctx, wanted, start, end)
	for _, value := range values {
		sum += value
	}
	if err == nil && (len(values) != f.scrapes || math.Abs(sum-wanted.sum) > wanted.sum*1e-9) {
		err = fmt.Errorf("a wrong answer for %s: %d values with the sum %v, not %d with %v", wanted.name, len(values), sum, f.scrapes, wanted.sum)
	}
	return err
}

func (s *seriesStore) remoteReader() reader {
	if s.readURL == "" {
		return nil
	}
	return func(ctx context.Context, of *series, start, end time.Time) (values []float64, err error) {
		query := appendNumber(appendNumber(nil, 1, start.UnixMilli()), 2, end.UnixMilli())
		for _, label := range of.withName() {
			query = appendField(query, 3, label.encode(2))
		}
		body, _, err := post(ctx, s.readURL, protobuf, snappy.Encode(nil, appendField(nil, 1, query)))
		if err == nil {
			body, err = snappy.Decode(nil, body)
		}
		// The results, their series, and their samples, each of which leaves out a value of zero.
		for _, sample := range fieldsAt(body, 1, 1, 2) {
			var bits uint64
			if number, _, length := protowire.ConsumeTag(sample); number == 1 {
				bits, _ = protowire.ConsumeFixed64(sample[length:])
			}
			values = append(values, math.Float64frombits(bits))
		}
		return values, err
	}
}

// fieldsAt returns the messages that are nested in one at this path of field numbers.
func fieldsAt(message []byte, path ...protowire.Number) (found [][]byte) {
	if len(path) == 0 {
		return [][]byte{message}
	}
	for {
		number, _, length := protowire.ConsumeField(message)
		if length < 0 {
			return found
		}
		if number == path[0] {
			content, _ := protowire.ConsumeBytes(message[protowire.SizeTag(number):])
			found = append(found, fieldsAt(content, path[1:]...)...)
		}
		message = message[length:]
	}
}

const (
	protobuf = "application/x-protobuf"
	form     = "application/x-www-form-urlencoded"
)

var seriesClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: shards, DisableCompression: true}}

// post is a GET if there is no body. The peers ignore the token.
func post(ctx context.Context, url, contentType string, body []byte) (answer []byte, status int, err error) {
	method := "POST"
	if body == nil {
		method = "GET"
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, 0, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", contentType)
	if contentType == protobuf {
		request.Header.Set("Content-Encoding", "snappy")
	}
	response, err := seriesClient.Do(request)
	if err != nil {
		return nil, 0, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s %.300s", url, response.Status, answer)
	}
	return answer, response.StatusCode, err
}

// until repeats try until it succeeds, or ctx ends.
func until(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(30 * time.Millisecond)
	}
}
