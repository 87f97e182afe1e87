// franz-go's transactions, beside those in chains of groups that its own suite tests: transactions BOOTSTRAP PREFIX
//
// The names of its topics and transactional ids begin with PREFIX. It prints the results as `go test` does.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const timeout = 3 * time.Second

// The script that starts this program says how long a test waits.
var patience, _ = time.ParseDuration(os.Getenv("PATIENCE_SECONDS") + "s")

var bootstrap, prefix = os.Args[1], os.Args[2]

func main() {
	tests := []struct {
		name string
		run  func(context.Context) error
	}{
		{"only_committed_records_are_read_committed", committedAndAborted},
		{"a_second_producer_fences_the_first", fenced},
		{"an_open_transaction_holds_readers_up_until_its_timeout", vanished},
	}
	code := 0
	for _, test := range tests {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		if err := test.run(ctx); err != nil {
			code = 1
			fmt.Printf("%v\n--- FAIL: %s\n", err, test.name)
		} else {
			fmt.Printf("--- PASS: %s\n", test.name)
		}
		cancel()
	}
	os.Exit(code)
}

func committedAndAborted(ctx context.Context) error {
	client, err := connect(kgo.TransactionalID(prefix + "-ends"))
	if err != nil {
		return err
	}
	defer client.Close()
	topics := []string{prefix + "-a", prefix + "-b"}
	for value, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		if err := begin(ctx, client, fmt.Sprint(value), topics...); err != nil {
			return err
		}
		if err := client.EndTransaction(ctx, end); err != nil {
			return err
		}
	}
	return errors.Join(
		expect(ctx, kgo.ReadCommitted(), topics, "1", "1"),
		expect(ctx, kgo.ReadUncommitted(), topics, "0", "0", "1", "1"),
	)
}

func fenced(ctx context.Context) error {
	topic := prefix + "-fenced"
	first, err := connect(kgo.TransactionalID(topic))
	if err != nil {
		return err
	}
	defer first.Close()
	if err := begin(ctx, first, "first", topic); err != nil {
		return err
	}
	second, err := connect(kgo.TransactionalID(topic))
	if err != nil {
		return err
	}
	defer second.Close()
	if err := begin(ctx, second, "second", topic); err != nil {
		return err
	}
	err = first.EndTransaction(ctx, kgo.TryCommit)
	if !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.InvalidProducerEpoch) {
		return fmt.Errorf("the commit of the first producer: %v", err)
	}
	if err := second.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return err
	}
	return expect(ctx, kgo.ReadCommitted(), []string{topic}, "second")
}

func vanished(ctx context.Context) error {
	topic, began := prefix+"-vanished", time.Now()
	open, err := connect(kgo.TransactionalID(topic), kgo.TransactionTimeout(timeout))
	if err != nil {
		return err
	}
	err = begin(ctx, open, "open", topic)
	open.Close()
	if err != nil {
		return err
	}
	other, err := connect()
	if err != nil {
		return err
	}
	defer other.Close()
	if err := other.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("later")}).FirstErr(); err != nil {
		return err
	}
	if err := expect(ctx, kgo.ReadCommitted(), []string{topic}, "later"); err != nil {
		return err
	}
	// This deadline is the assertion: the client's default timeout is 40 s.
	if took := time.Since(began); took < timeout || took > 30*time.Second {
		return fmt.Errorf("read after %v", took)
	}
	return nil
}

func connect(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(bootstrap), kgo.AllowAutoTopicCreation())...)
}

// begin writes the value to each topic in a new transaction.
func begin(ctx context.Context, client *kgo.Client, value string, topics ...string) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	records := make([]*kgo.Record, 0, len(topics))
	for _, topic := range topics {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	return client.ProduceSync(ctx, records...).FirstErr()
}

// expect reads as many values from the beginning of the topics as are expected.
func expect(ctx context.Context, level kgo.IsolationLevel, topics []string, expected ...string) error {
	consumer, err := connect(kgo.FetchIsolationLevel(level), kgo.ConsumeTopics(topics...))
	if err != nil {
		return err
	}
	defer consumer.Close()
	var values []string
	for len(values) < len(expected) {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after %q: %w", values, err)
		}
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
	}
	slices.Sort(values)
	if !slices.Equal(values, expected) {
		return fmt.Errorf("expected %q and got %q", expected, values)
	}
	return nil
}
