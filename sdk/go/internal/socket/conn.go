// Reads and writes. The host can wait for only one connection, so the goroutines that read take turns.

package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"millstream/contract"
	"millstream/contract/tcp"
	"millstream/internal/task"
)

const (
	readBytesMax = 1 << 20
	// A round of all readers takes at most this long, and delays timers and new records by as much.
	roundTimeMax = 20 * time.Millisecond
	// A driver that closes a connection while it has waited this long for an answer has timed out.
	timedOutMin = 100 * time.Millisecond
)

var readers atomic.Int64

type conn struct {
	address address

	// Each use of the handle holds the lock, because one after Close would crash the plugin.
	lock          sync.Mutex
	handle        tcp.Connection
	isClosed      bool
	readDeadline  time.Time
	writeDeadline time.Time
	// The error of the last read, if it has timed out.
	lastTimeout error
	// The time of the last write, until bytes arrive.
	askedAt time.Time
}

func (c *conn) Read(buffer []byte) (int, error) {
	c.lock.Lock()
	err := c.check("read", c.readDeadline)
	c.lock.Unlock()
	if err != nil || len(buffer) == 0 {
		return 0, err
	}
	if current := task.Current(); current != nil {
		current.Yield()
	}
	readers.Add(1)
	defer readers.Add(-1)
	progress := task.Progress.Load()
	quietSince := time.Now()
	for {
		task.AwaitIdle()
		if now := task.Progress.Load(); now != progress {
			progress = now
			quietSince = time.Now()
		}
		// Short turns keep a busy instance fast, and longer ones save the CPU time of a quiet one.
		turn := min(time.Since(quietSince)/4, roundTimeMax) / time.Duration(readers.Load())
		if count, err := c.readWithin(buffer, turn); count > 0 || err != nil {
			task.Progress.Add(1)
			task.HasRead.Store(true)
			return count, err
		}
	}
}

// readWithin asks the host before it checks the deadline: the bytes may have arrived while the instance was blocked.
func (c *conn) readWithin(buffer []byte, turn time.Duration) (int, error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.isClosed {
		if !c.askedAt.IsZero() && time.Since(c.askedAt) >= timedOutMin {
			noteOutage(&contract.Error{Kind: contract.TimedOut, Message: string(c.address) + " has not answered in time"})
		}
		return 0, c.fail("read", net.ErrClosed)
	}
	if !c.readDeadline.IsZero() {
		turn = min(turn, time.Until(c.readDeadline))
	}
	bytes, err := c.handle.Read(uint32(min(len(buffer), readBytesMax)), timeoutMs(time.Time{}, turn))
	switch {
	case errors.Is(err, contract.Closed):
		noteFailure(err)
		noteOutage(err)
		return 0, io.EOF
	case err != nil:
		return 0, c.fail("read", err)
	case len(bytes) == 0:
		return 0, c.check("read", c.readDeadline)
	}
	// Drivers test an idle connection with a short deadline. That must not turn a later rejection into a retry.
	if current := task.Current(); current == nil {
		task.LastCall.Store(nil)
	} else if c.lastTimeout != nil {
		current.ForgetFailedCall(c.lastTimeout)
	}
	c.lastTimeout = nil
	c.askedAt = time.Time{}
	task.Outage.Store(nil)
	return copy(buffer, bytes), nil
}

func (c *conn) Write(bytes []byte) (int, error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.check("write", c.writeDeadline); err != nil {
		return 0, err
	}
	task.Progress.Add(1)
	if err := c.handle.Write(bytes, timeoutMs(c.writeDeadline, writeTimeMax)); err != nil {
		return 0, c.fail("write", err)
	}
	c.askedAt = time.Now()
	return len(bytes), nil
}

// HostTLS is called by crypto/tls in place of its handshake. It returns false if that package is to do TLS itself,
// which needs a grant without tls://, and a configuration that needs no authorities of the system.
func (c *conn) HostTLS(needsSystemRoots, hasOwnChecks bool) (isHosts bool, err error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.check("handshake", c.readDeadline); err != nil {
		return true, err
	}
	switch {
	case !needsSystemRoots && !c.handle.RequiresTLS():
		return false, nil
	case hasOwnChecks:
		// To skip them would accept a server that the author has ruled out.
		err = &contract.Error{Kind: contract.TLS, Message: "the host does TLS for this connection, and can't use the RootCAs or the " +
			"Verify functions of a tls.Config: remove them, and grant \"tls://" + string(c.address) + "?sslrootcert=SECRET\""}
	default:
		err = c.handle.StartTLS(timeoutMs(c.readDeadline, connectTimeMax))
	}
	if err != nil {
		return true, c.fail("handshake", err)
	}
	return true, nil
}

func (c *conn) Close() error {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.isClosed {
		return c.fail("close", net.ErrClosed)
	}
	if c.lastTimeout != nil {
		noteOutage(c.lastTimeout)
	}
	c.isClosed = true
	c.handle.Drop()
	<-slots
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return &net.TCPAddr{} }
func (c *conn) RemoteAddr() net.Addr { return c.address }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.set(&c.readDeadline, t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.set(&c.writeDeadline, t) }

func (c *conn) set(deadline *time.Time, to time.Time) error {
	c.lock.Lock()
	defer c.lock.Unlock()
	*deadline = to
	return c.check("set", time.Time{})
}

func (c *conn) check(operation string, deadline time.Time) error {
	switch {
	case c.isClosed:
		return c.fail(operation, net.ErrClosed)
	case !deadline.IsZero() && !time.Now().Before(deadline):
		return c.fail(operation, &contract.Error{Kind: contract.TimedOut, Message: os.ErrDeadlineExceeded.Error()})
	}
	return nil
}

// fail returns an error in the form of the package net.
func (c *conn) fail(operation string, err error) error {
	if errors.Is(err, contract.TimedOut) {
		err = timeout{err}
	}
	failure := &net.OpError{Op: operation, Net: "tcp", Addr: c.address, Err: err}
	if errors.As(err, new(contract.Kind)) {
		noteFailure(failure)
	}
	// A read may only have tested an idle connection. Its timeout is an outage if the driver closes the connection.
	if operation == "read" && failure.Timeout() {
		c.lastTimeout = failure
	} else {
		noteOutage(failure)
	}
	return failure
}

// A timeout passes the tests that drivers have for one, and keeps its kind.
type timeout struct{ error }

func (timeout) Timeout() bool     { return true }
func (timeout) Temporary() bool   { return true }
func (t timeout) Unwrap() []error { return []error{t.error, os.ErrDeadlineExceeded} }
