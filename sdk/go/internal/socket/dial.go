// Package socket has the connections of net.Dial, which go through millstream:tcp.
package socket

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"millstream/contract"
	"millstream/contract/tcp"
	"millstream/internal/guest"
	"millstream/internal/task"
)

const (
	connectionsMax = 16
	// Connecting, the handshake and writing block the whole instance, so they end even without a deadline.
	connectTimeMax = 10 * time.Second
	writeTimeMax   = time.Minute
)

// Has a value for each open connection. The host's error for one too many would reject the record.
var slots = make(chan struct{}, connectionsMax)

// Dial connects to a host and port. The deadline may be zero.
func Dial(ctx context.Context, network, hostAndPort string, deadline time.Time) (net.Conn, error) {
	c := &conn{address: address(hostAndPort)}
	if !strings.HasPrefix(network, "tcp") {
		return nil, c.fail("dial", fmt.Errorf("a plugin has only TCP, not %s: %w", network, contract.NotGranted))
	}
	host, service, err := net.SplitHostPort(hostAndPort)
	if err != nil {
		return nil, c.fail("dial", err)
	}
	port, err := net.LookupPort(network, service)
	if err == nil {
		err = takeSlot(ctx, deadline)
	}
	if err != nil {
		return nil, c.fail("dial", err)
	}
	if c.handle, err = tcp.Connect(host, uint16(port), timeoutMs(deadline, connectTimeMax)); err != nil {
		<-slots
		return nil, c.fail("dial", err)
	}
	return c, nil
}

func takeSlot(ctx context.Context, deadline time.Time) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case slots <- struct{}{}:
		return nil
	default:
	}
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.Canceled) {
			return ctx.Err()
		}
	case <-time.After(time.Duration(timeoutMs(deadline, connectTimeMax)) * time.Millisecond):
	}
	return &contract.Error{
		Kind:    contract.Unavailable,
		Message: fmt.Sprintf("%d connections are open already: make the pools of the drivers smaller", connectionsMax),
	}
}

func timeoutMs(deadline time.Time, usual time.Duration) uint32 {
	if !deadline.IsZero() {
		usual = time.Until(deadline)
	}
	return uint32(min(max(usual.Milliseconds(), 0)+1, math.MaxUint32))
}

// noteFailure lets an error decide about the record or the run, even if the driver reports another one.
func noteFailure(err error) {
	if current := task.Current(); current != nil {
		current.NoteFailedCall(err)
	} else {
		task.LastCall.Store(&err)
	}
}

// noteOutage tells all records of a sink. A driver may read or dial in a goroutine that works for several of them.
func noteOutage(err error) {
	if guest.Effect(err) != guest.Rejected {
		task.LastOutage.Store(&err)
		task.Outage.Store(&err)
	}
}

// An address is the text that was dialed. The plugin never learns the IP address behind a name.
type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }
