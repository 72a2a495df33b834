package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const token = "peers-token-123"

// raftduck is a client like that of any program: it sends JSON over HTTP/1.1, with one keep-alive connection per
// client.
type raftduck struct {
	url   string
	http  *http.Client
	queue string
}

func startRaftduck(ctx context.Context, group *group, program string) (*raftduck, error) {
	arguments := []string{"program", program, "dev", "--no-result-cache", "--workers", "3", "--token", token,
		"--base-port", strconv.Itoa(group.port), "--data", filepath.Join(group.folder, "data")}
	if err := group.start(arguments...); err != nil {
		return nil, err
	}
	// With more than 1024 connections, a gateway closes idle ones, and a request that is sent at that moment fails.
	const most = watchers + 10
	transport := &http.Transport{MaxConnsPerHost: most, MaxIdleConnsPerHost: most, IdleConnTimeout: time.Minute}
	// The peers do not compress their answers either.
	transport.DisableCompression = true
	r := &raftduck{url: fmt.Sprintf("http://127.0.0.1:%d", group.port), http: &http.Client{Transport: transport}}
	return r, group.wait(ctx, func(ctx context.Context) error {
		create := `{"sql": "CREATE TABLE IF NOT EXISTS measured (key VARCHAR, value VARCHAR)"}`
		_, err := r.call(ctx, "POST", "/v1/sql", create)
		return err
	})
}

// send returns the response's body, which the caller has to close.
func (r *raftduck) send(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, r.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	if method == "POST" {
		request.Header.Set("Content-Type", "application/json")
	}
	answer, err := r.http.Do(request)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode >= 300 {
		defer answer.Body.Close()
		words, _ := io.ReadAll(io.LimitReader(answer.Body, 300))
		return nil, fmt.Errorf("%s %s: %s %s", method, path, answer.Status, words)
	}
	return answer.Body, nil
}

func (r *raftduck) call(ctx context.Context, method, path, body string) ([]byte, error) {
	answer, err := r.send(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	return io.ReadAll(answer)
}

func (r *raftduck) put(ctx context.Context, _ int, key string) error {
	_, err := r.call(ctx, "PUT", "/v1/kv/"+key, value)
	return err
}

func (r *raftduck) insert(ctx context.Context, _ int, key string) error {
	_, err := r.call(ctx, "POST", "/v1/tables/measured/rows", fmt.Sprintf(`[{"key": %q, "value": %q}]`, key, value))
	return err
}

func (r *raftduck) get(ctx context.Context, _ int, key string) (string, error) {
	found, err := r.call(ctx, "GET", "/v1/kv/"+key, "")
	return string(found), err
}

func (r *raftduck) list(ctx context.Context, _ int, prefix string) (int, error) {
	body, err := r.call(ctx, "GET", "/v1/kv?prefix="+url.QueryEscape(prefix), "")
	if err != nil {
		return 0, err
	}
	var found struct{ Keys []struct{ Key, Value string } }
	err = json.Unmarshal(body, &found)
	return len(found.Keys), err
}

func (r *raftduck) watch(ctx context.Context, _ int, prefix string, heard func()) error {
	events, err := r.send(ctx, "POST", "/v1/kv/watch", fmt.Sprintf(`{"prefix": %q}`, prefix))
	if err != nil {
		return err
	}
	go func() {
		defer events.Close()
		for lines := bufio.NewScanner(events); lines.Scan(); {
			if bytes.HasPrefix(lines.Bytes(), []byte("data:")) {
				heard()
			}
		}
	}()
	return nil
}

func (r *raftduck) create(ctx context.Context, table string) error {
	_, err := r.call(ctx, "POST", "/v1/sql", fmt.Sprintf(`{"sql": "CREATE TABLE %s %s"}`, table, eventColumns))
	return err
}

func (r *raftduck) append(ctx context.Context, table string, events []event) error {
	body, err := json.Marshal(events)
	if err == nil {
		_, err = r.call(ctx, "POST", "/v1/tables/"+table+"/rows", string(body))
	}
	return err
}

func (r *raftduck) summarize(ctx context.Context, table string) (count, average float64, err error) {
	body, err := r.call(ctx, "POST", "/v1/sql", fmt.Sprintf(`{"sql": %q}`, summary+table))
	if err != nil {
		return 0, 0, err
	}
	var found struct{ Rows [1][2]float64 }
	err = json.Unmarshal(body, &found)
	return found.Rows[0][0], found.Rows[0][1], err
}

func (r *raftduck) open(ctx context.Context, queue string, jobs int) error {
	r.queue = "/v1/queues/" + queue
	for ; jobs > 0; jobs -= 1000 {
		batch := strings.Repeat(job+",", min(jobs, 1000))
		if _, err := r.call(ctx, "POST", r.queue+"/jobs", "["+strings.TrimSuffix(batch, ",")+"]"); err != nil {
			return err
		}
	}
	return nil
}

var job = fmt.Sprintf(`{"payload": %q}`, value)

func (r *raftduck) add(ctx context.Context, _ int) error {
	_, err := r.call(ctx, "POST", r.queue+"/jobs", job)
	return err
}

func (r *raftduck) work(ctx context.Context, _, most int) (int, error) {
	body, err := r.call(ctx, "POST", r.queue+"/lease", fmt.Sprintf(`{"max": %d, "wait_ms": 1000}`, most))
	if err != nil {
		return 0, err
	}
	var leased struct {
		Jobs []struct {
			ID    string
			Lease uint64
		}
	}
	if err := json.Unmarshal(body, &leased); err != nil {
		return 0, err
	}
	for done, job := range leased.Jobs {
		path := r.queue + "/jobs/" + job.ID + "/complete"
		if _, err := r.call(ctx, "POST", path, fmt.Sprintf(`{"lease": %d}`, job.Lease)); err != nil {
			return done, err
		}
	}
	return len(leased.Jobs), nil
}
