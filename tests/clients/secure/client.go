// franz-go with TLS and SCRAM: client BOOTSTRAP AUTHORITIES USER PASSWORD TOPIC PRIVATE
//
// It writes to TOPIC and reads it in a group of the same name. PRIVATE is a topic that the user may not use.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// The script that starts this program says how long a test waits.
var patience, _ = time.ParseDuration(os.Getenv("PATIENCE_SECONDS") + "s")

func main() {
	bootstrap, authorities, user, password, topic, private := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6]
	pem, err := os.ReadFile(authorities)
	require(err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(pem)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	connect := func(options ...kgo.Opt) *kgo.Client {
		client, err := kgo.NewClient(append(options,
			kgo.SeedBrokers(bootstrap),
			kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}),
			kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()),
			kgo.AllowAutoTopicCreation(),
		)...)
		require(err)
		return client
	}

	producer := connect()
	defer producer.Close()
	for i := range 10 {
		require(producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).FirstErr())
	}
	err = producer.ProduceSync(ctx, &kgo.Record{Topic: private, Value: []byte("x")}).FirstErr()
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		log.Fatalf("a topic without permission: %v", err)
	}

	consumer := connect(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic))
	defer consumer.Close()
	for count := 0; count < 10; {
		fetches := consumer.PollFetches(ctx)
		require(fetches.Err())
		count += fetches.NumRecords()
	}
	require(consumer.CommitUncommittedOffsets(ctx))

	stranger := connect(kgo.ConsumeTopics(topic), kgo.ConsumerGroup("private"))
	defer stranger.Close()
	if err := stranger.PollFetches(ctx).Err(); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		log.Fatalf("a group without permission: %v", err)
	}
}

func require(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
