package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// timeout is the limit for one call.
const timeout = 10 * time.Second

// watch is how long a row is measured, and the CPU time that the system's processes have used so far.
type watch struct {
	length time.Duration
	taken  func() time.Duration
}

// sample is the result of a row on one system in one round.
type sample struct {
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
	// The CPU time of all the system's processes per operation. It is missing if there is no /proc.
	Processor float64 `json:"processor_us,omitempty"`
	// The size on disk of what one operation has stored.
	Bytes      float64 `json:"bytes_each,omitempty"`
	Calls      int     `json:"calls"`
	Errors     int     `json:"errors"`
	FirstError string  `json:"first_error,omitempty"`
}

// call performs operations as one of several clients, and returns their number. 0 means that nothing is left to do.
type call func(ctx context.Context, client, number int) (int, error)

// load runs clients that call without pauses. The first fifth of the time is a warm-up, which does not count.
func load(ctx context.Context, clients int, watch watch, call call) sample {
	var (
		all         sync.WaitGroup
		mutex       sync.Mutex
		times       []time.Duration
		done        int
		firstError  error
		errorsTotal int
	)
	begin := time.Now().Add(watch.length / 5)
	end := begin.Add(watch.length)
	last := begin
	taken := make(chan time.Duration, 1)
	time.AfterFunc(watch.length/5, func() { taken <- watch.taken() })
	for client := range clients {
		all.Go(func() {
			for number := 0; ctx.Err() == nil; number++ {
				sent := time.Now()
				one, cancel := context.WithTimeout(ctx, timeout)
				did, err := call(one, client, number)
				cancel()
				now := time.Now()
				if now.After(end) {
					return
				}
				mutex.Lock()
				if err != nil {
					errorsTotal++
					if firstError == nil {
						firstError = err
					}
				} else if did > 0 && now.After(begin) {
					times, done, last = append(times, now.Sub(sent)), done+did, now
				}
				mutex.Unlock()
				if err != nil {
					// Pauses, because a server may refuse calls immediately.
					time.Sleep(10 * time.Millisecond)
				} else if did == 0 {
					return
				}
			}
		})
	}
	all.Wait()
	used := -<-taken + watch.taken()
	if errorsTotal+done == 0 {
		return failed(errors.New("no call was answered in time"))
	}
	found := measured(done, last.Sub(begin), used, times)
	if firstError != nil {
		found.Errors, found.FirstError = errorsTotal, firstError.Error()
	}
	return found
}

// measured is the sample of calls that took these times, and the CPU time used, for so many operations.
func measured(done int, length, used time.Duration, times []time.Duration) sample {
	if len(times) == 0 {
		return sample{}
	}
	slices.Sort(times)
	at := func(share int) float64 { return times[len(times)*share/100].Seconds() * 1000 }
	return sample{PerSecond: float64(done) / length.Seconds(), P50: at(50), P99: at(99), Calls: len(times),
		Processor: float64(used.Microseconds()) / float64(done)}
}

// failed is the sample of a row that could not be prepared.
func failed(err error) sample {
	return sample{Errors: 1, FirstError: err.Error()}
}

// each runs do concurrently for each number below count, and returns the error with the lowest number.
func each(count int, do func(number int) error) error {
	var all sync.WaitGroup
	failures := make([]error, count)
	for number := range count {
		all.Go(func() { failures[number] = do(number) })
	}
	all.Wait()
	for _, err := range failures {
		if err != nil {
			return err
		}
	}
	return nil
}
