// Checks connections against a host whose reads never wait.

package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"millstream/contract"
	"millstream/contract/tcp"
	"millstream/internal/task"
)

// echo returns what was written. The text "bye" closes the connection.
func echo(t *testing.T) *conn {
	var arrived []byte
	tcp.Fake.Connect = func(string, uint16, uint32) (tcp.Connection, error) { return 1, nil }
	tcp.Fake.ConnectionDrop = func(tcp.Connection) {}
	tcp.Fake.ConnectionWrite = func(_ tcp.Connection, bytes []byte, _ uint32) error {
		arrived = bytes
		return nil
	}
	tcp.Fake.ConnectionRead = func(tcp.Connection, uint32, uint32) (bytes []byte, err error) {
		if bytes, arrived = arrived, nil; string(bytes) == "bye" {
			return nil, contract.Closed
		}
		return bytes, nil
	}
	c, err := Dial(t.Context(), "tcp", "db.invalid:1", time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.(*conn)
}

func read(c net.Conn) error {
	_, err := c.Read(make([]byte, 9))
	return err
}

func TestAnotherGoroutineCanEndARead(t *testing.T) {
	for want, end := range map[error]func(net.Conn){
		nil:                    func(c net.Conn) { _, _ = c.Write([]byte("a")) },
		io.EOF:                 func(c net.Conn) { _, _ = c.Write([]byte("bye")) },
		net.ErrClosed:          func(c net.Conn) { _ = c.Close() },
		os.ErrDeadlineExceeded: func(c net.Conn) { _ = c.SetDeadline(time.Now()) },
	} {
		c := echo(t)
		var ending sync.WaitGroup
		ending.Go(func() { end(c) })
		err := read(c)
		ending.Wait()
		if !errors.Is(err, want) || os.IsTimeout(err) != (want == os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestADialWaitsForAFreeConnection(t *testing.T) {
	var last *conn
	for range connectionsMax {
		last = echo(t)
	}
	if _, err := Dial(t.Context(), "tcp", "db.invalid:1", time.Now()); !errors.Is(err, contract.Unavailable) {
		t.Errorf("got %v", err)
	}
	time.AfterFunc(time.Millisecond, func() { _ = last.Close() })
	next, err := Dial(t.Context(), "tcp", "db.invalid:1", time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	_ = next.Close()
}

func TestOnlyAFailedConnectionTurnsARejectionIntoARetry(t *testing.T) {
	for answer, isRetried := range map[string]bool{"no": false, "bye": true} {
		c := echo(t)
		record := &task.Task{}
		next := record
		batch := task.Batch{Retire: func(*task.Task) {}, Next: func() (one *task.Task) {
			one, next = next, nil
			return one
		}}
		batch.Process = func(*task.Task) error {
			// Drivers test an idle connection in this way.
			_ = c.SetDeadline(time.Now().Add(50 * time.Millisecond))
			_ = read(c)
			_ = c.SetDeadline(time.Time{})
			_, _ = c.Write([]byte(answer))
			_ = read(c)
			return errors.New("the driver's own error")
		}
		if err := batch.Run(); errors.Is(err, contract.Retry) != isRetried {
			t.Errorf("%s: got %v", answer, record.Err)
		}
	}
}

func TestThereIsOnlyTCP(t *testing.T) {
	if _, err := Dial(context.Background(), "udp", "db.invalid:1", time.Time{}); !errors.Is(err, contract.NotGranted) {
		t.Errorf("got %v", err)
	}
}
