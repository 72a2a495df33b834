package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// A system has to be ready within this time.
	starting = time.Minute
	// A process has to shut down within this time.
	stopping = 10 * time.Second
)

// group is the processes of one system. Each is this program, run as a `member`, with a pipe as standard input that
// nobody writes to. When this process ends in any way, the pipe closes, and the members end too.
type group struct {
	folder  string
	port    int
	members []process
}

type process struct {
	command *exec.Cmd
	pipe    io.Closer
	log     string
	ended   chan struct{}
}

// start starts one member. Its arguments say what it runs.
func (g *group) start(arguments ...string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	command := exec.Command(program, append([]string{"member"}, arguments...)...)
	path := filepath.Join(g.folder, fmt.Sprintf("%d.log", len(g.members)))
	log, err := os.Create(path)
	if err != nil {
		return err
	}
	defer log.Close()
	command.Stdout, command.Stderr = log, log
	// A signal from the terminal reaches only this process, which then ends the members in order.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	pipe, err := command.StdinPipe()
	if err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}
	started := process{command, pipe, path, make(chan struct{})}
	g.members = append(g.members, started)
	go func() {
		_ = command.Wait()
		close(started.ended)
	}()
	return nil
}

// three starts three members of a peer, each with its number, a folder and the first port.
func (g *group) three(kind string) error {
	for number := range 3 {
		folder := filepath.Join(g.folder, fmt.Sprint(kind, "-", number))
		if err := g.start(kind, strconv.Itoa(number), folder, strconv.Itoa(g.port)); err != nil {
			return err
		}
	}
	return nil
}

// wait calls ready until it succeeds. It fails if a process ends.
func (g *group) wait(ctx context.Context, ready func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, starting)
	defer cancel()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		for _, member := range g.members {
			select {
			case <-member.ended:
				words, _ := os.ReadFile(member.log)
				return fmt.Errorf("a process ended: %s", words[max(0, len(words)-1000):])
			default:
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w", err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// taken is the CPU time that the members and their descendants have used so far, or 0 without /proc.
func (g *group) taken() time.Duration {
	const tick = 10 * time.Millisecond
	times, children := map[string]time.Duration{}, map[string][]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		text, _ := os.ReadFile(path)
		// The name in parentheses may contain spaces. After it, the parent is the second field, and both times follow.
		fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
		if len(fields) < 13 {
			continue
		}
		pid := filepath.Base(filepath.Dir(path))
		children[fields[1]] = append(children[fields[1]], pid)
		for _, ticks := range fields[11:13] {
			count, _ := strconv.Atoi(ticks)
			times[pid] += time.Duration(count) * tick
		}
	}
	var pids []string
	for _, member := range g.members {
		pids = append(pids, strconv.Itoa(member.command.Process.Pid))
	}
	sum := time.Duration(0)
	for ; len(pids) > 0; pids = append(pids[1:], children[pids[0]]...) {
		sum += times[pids[0]]
	}
	return sum
}

// stop ends all members, and deletes their data.
func (g *group) stop() {
	for _, member := range g.members {
		member.pipe.Close()
	}
	for _, member := range g.members {
		select {
		case <-member.ended:
		case <-time.After(2 * stopping):
			_ = member.command.Process.Kill()
			<-member.ended
		}
	}
	_ = os.RemoveAll(g.folder)
}

// member runs one process of a system, until its standard input is closed.
func member(kind string, arguments []string) error {
	over := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(over)
	}()
	switch kind {
	case "program":
		return keep(over, exec.Command(arguments[0], arguments[1:]...))
	case "unprivileged":
		return keep(over, unprivileged(exec.Command(arguments[0], arguments[1:]...)))
	}
	run, number, err := kinds[kind], 0, error(nil)
	if run == nil || len(arguments) != 3 {
		return errors.New("there is no such member")
	}
	if number, err = strconv.Atoi(arguments[0]); err != nil {
		return err
	}
	port, err := strconv.Atoi(arguments[2])
	if err != nil {
		return err
	}
	if err := run(number, arguments[1], port); err != nil {
		return err
	}
	<-over
	return nil
}

// kinds are the members in this build. Each function returns once its server runs.
var kinds = map[string]func(number int, folder string, port int) error{}

// unprivileged has a command run as the user nobody if this process runs as root, which PostgreSQL refuses.
func unprivileged(command *exec.Cmd) *exec.Cmd {
	const nobody = 65534
	if os.Geteuid() == 0 {
		command.Dir = "/"
		command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return command
}

// keep runs a program until over is closed, and then stops it.
func keep(over <-chan struct{}, command *exec.Cmd) error {
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if err := command.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- command.Wait() }()
	select {
	case err := <-ended:
		return fmt.Errorf("%s ended: %v", command.Path, err)
	case <-over:
	}
	// At SIGTERM, PostgreSQL would wait for its clients to leave.
	_ = command.Process.Signal(syscall.SIGINT)
	select {
	case <-ended:
	case <-time.After(stopping):
		_ = command.Process.Kill()
	}
	return nil
}
