// Package plugintest runs a plugin under `go test`, with a host in memory that has one partition.
//
//	host := plugintest.New(t, main, `{"contains": "error"}`)
//	result := host.Transform(plugintest.Text("key", "error: disk full"))
//
// There is one plugin at a time, so tests can't be parallel. HTTP requests use the real network: see net/http/httptest.
package plugintest

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/log"
	"millstream/contract/metrics"
	"millstream/contract/secrets"
	"millstream/internal/guest"
	"millstream/internal/packed"
)

// Host stands in for Millstream. The zero value is ready for [Host.Start].
type Host struct {
	// Secrets are the granted secrets by name. A reference to one is the secret itself.
	Secrets map[string]string
	// Metrics has the sum of each counter and histogram, and the value of each gauge.
	Metrics map[string]float64
	// Position is the JSON that a source finds, and has saved.
	Position string
	// Committed is the offset that a sink has committed.
	Committed int64

	partition
	formats    map[string]uint32
	nextOffset int64
	eventTime  *int64
	// The time by which AdvanceClock has moved the clock.
	skipped time.Duration
}

// Result has what a plugin has done in one step of a test.
type Result struct {
	Outputs []millstream.Message
	// Rejected has the reason for each rejected record, by its index in the input. Timers have negative numbers.
	Rejected map[int]string
	// Err is contract.Retry or contract.Stop with a reason, if the batch or the run has failed.
	Err error
}

// Values returns the values of the outputs.
func (r Result) Values() (values []string) {
	for _, output := range r.Outputs {
		values = append(values, string(output.Value))
	}
	return values
}

// Text returns a record with this key and value.
func Text(key, value string) millstream.Message {
	return millstream.Message{Key: []byte(key), Value: []byte(value)}
}

// New starts a plugin with a configuration in JSON. The test fails if the plugin refuses it.
func New(t testing.TB, main func(), config string) *Host {
	t.Helper()
	host := &Host{}
	if err := host.Start(t, main, config); err != nil {
		t.Fatalf("the plugin does not start: %v", err)
	}
	return host
}

// Start runs main, and returns its refusal. A second call is a deploy: state, timers and position stay.
func (h *Host) Start(t testing.TB, main func(), config string) error {
	log.Fake.Log = func(_ log.Level, message string) { t.Log(message) }
	h.fakeMetrics()
	h.fakeSecrets()
	h.fakeState()
	guest.Main = main
	return guest.Init(config)
}

func (h *Host) fakeMetrics() {
	h.Metrics = map[string]float64{}
	metrics.Fake.Gauge = func(name string, value float64) error {
		h.Metrics[name] = value
		return nil
	}
	metrics.Fake.Histogram = func(name string, value float64) error { return metrics.Gauge(name, h.Metrics[name]+value) }
	metrics.Fake.Counter = func(name string, by uint64) error { return metrics.Histogram(name, float64(by)) }
}

func (h *Host) fakeSecrets() {
	var opened []string
	secrets.Fake.Get = func(name string) (secrets.Secret, error) {
		secret, isGranted := h.Secrets[name]
		if !isGranted {
			return 0, &contract.Error{Kind: contract.NotGranted, Message: "Host.Secrets has no " + name}
		}
		opened = append(opened, secret)
		return secrets.Secret(len(opened) - 1), nil
	}
	secrets.Fake.SecretReference = func(secret secrets.Secret) (string, error) { return opened[secret], nil }
	secrets.Fake.SecretReveal = func(secret secrets.Secret) ([]byte, error) { return []byte(opened[secret]), nil }
	secrets.Fake.SecretDrop = func(secrets.Secret) {}
}

// timestamp is 0 for a record without a time.
func timestamp(m millstream.Message) int64 { return max(m.Time.UnixMilli(), 0) }

func encodeRecords(records []millstream.Message) (out []byte) {
	for index, m := range records {
		head := binary.AppendVarint(binary.AppendVarint([]byte{0}, timestamp(m)), int64(index))
		out = packed.AppendBytes(out, packed.AppendBody(head, &m))
	}
	return out
}

// decodeOutputs reads the outputs for these records, or packed messages if there are none.
func decodeOutputs(encoded []byte, records []millstream.Message) (outputs []millstream.Message) {
	index := int64(-1)
	for reader := packed.Reader(slices.Clone(encoded)); len(reader) > 0; {
		var m millstream.Message
		flags := reader.Byte()
		if records != nil {
			index += reader.Varint()
			m.Time = records[index].Time
		}
		if flags&packed.HasTopic != 0 {
			m.To = string(reader.Bytes())
		}
		if flags&packed.HasPartition != 0 {
			partition := uint32(reader.Varint())
			m.ToPartition = &partition
		}
		if flags&packed.HasTimestamp != 0 {
			m.Time = time.UnixMilli(reader.Varint()).UTC()
		}
		body := packed.Reader(reader.Bytes())
		body.Body(&m)
		outputs = append(outputs, m)
	}
	return outputs
}
