// Fills a stream of an embedded NATS server that syncs each write, and prints the seconds in which a consumer that does
// nothing acknowledges each message. Arguments: a directory, the number of messages.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	count, ctx := must(strconv.Atoi(os.Args[2])), context.Background()
	options := server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: os.Args[1], SyncAlways: true}
	node := must(server.NewServer(&options))
	node.Start()
	node.ReadyForConnections(time.Minute)
	client := must(jetstream.New(must(nats.Connect(node.ClientURL()))))
	stream := must(client.CreateStream(ctx, jetstream.StreamConfig{Name: "in"}))
	for n := range count {
		must(client.Publish(ctx, "in", fmt.Appendf(nil, `{"n":%d}`, n)))
	}
	consumer := must(stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "nothing", AckPolicy: jetstream.AckExplicitPolicy}))
	began := time.Now()
	must(consumer.Consume(func(message jetstream.Msg) { must(0, message.Ack()) }))
	for must(consumer.Info(ctx)).AckFloor.Stream < uint64(count) {
		time.Sleep(20 * time.Millisecond)
	}
	fmt.Println(time.Since(began).Seconds())
}
