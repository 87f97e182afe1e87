// The log, metrics and secrets.

package millstream

import (
	"fmt"

	"millstream/contract/log"
	"millstream/contract/metrics"
	"millstream/contract/secrets"
)

// Infof writes a line to the plugin's log. Standard output and standard error go there, too.
func Infof(format string, arguments ...any) {
	log.Log(log.LevelInfo, fmt.Sprintf(format, arguments...))
}

// Warnf writes a warning to the plugin's log.
func Warnf(format string, arguments ...any) {
	log.Log(log.LevelWarn, fmt.Sprintf(format, arguments...))
}

// Count adds to a counter. Like [Gauge] and [Observe], it panics if the host refuses the name or the number.
func Count(name string, by int) {
	if by < 0 {
		panic("a counter can't decrease")
	}
	must(metrics.Counter(name, uint64(by)))
}

// Gauge sets a gauge.
func Gauge(name string, value float64) { must(metrics.Gauge(name, value)) }

// Observe adds a value to a histogram.
func Observe(name string, value float64) { must(metrics.Histogram(name, value)) }

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// Secret returns a secret that the pipeline grants.
func Secret(name string) ([]byte, error) { return withSecret(name, secrets.Secret.Reveal) }

// SecretReference returns a text for the value of an HTTP header. The host replaces it by the secret, so the plugin
// never has that.
func SecretReference(name string) (string, error) { return withSecret(name, secrets.Secret.Reference) }

func withSecret[T any](name string, read func(secrets.Secret) (T, error)) (none T, err error) {
	secret, err := secrets.Get(name)
	if err != nil {
		return none, err
	}
	defer secret.Drop()
	return read(secret)
}
