// franz-go in groups of the consumer protocol (KIP-848): groups BOOTSTRAP PREFIX
//
// A member takes all partitions, and keeps sending heartbeats without ever giving one up. franz-go's consumer must get none
// of them before the coordinator has removed that member, and then all. It prints the result as `go test` does.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	name               = "a_member_that_never_gives_up_its_partitions_is_removed"
	pause              = 100 * time.Millisecond
	rebalanceTimeoutMs = 3000
	partitions         = 4
	records            = 40
)

// The script that starts this program says how long a test waits.
var patience, _ = time.ParseDuration(os.Getenv("PATIENCE_SECONDS") + "s")

var bootstrap, topic, group = os.Args[1], os.Args[2] + "-stubborn", os.Args[2] + "-stubborn-group"

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := run(ctx); err != nil {
		fmt.Printf("%v\n--- FAIL: %s\n", err, name)
		os.Exit(1)
	}
	fmt.Printf("--- PASS: %s\n", name)
}

func run(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer client.Close()
	expected, err := fill(ctx, client)
	if err != nil {
		return err
	}
	stubborn, err := takeAll(ctx, client)
	if err != nil {
		return err
	}
	var hasPartitions atomic.Bool
	consumer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.ServerSideBalancer(), kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
			if len(got[topic]) > 0 {
				hasPartitions.Store(true)
			}
		}))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		wasShared := hasPartitions.Load()
		_, err := heartbeat(ctx, client, stubborn)
		if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.FencedMemberEpoch) {
			break
		} else if err != nil {
			return err
		} else if wasShared {
			return errors.New("a partition has two owners")
		}
		time.Sleep(pause)
	}
	found := map[string]int{}
	for len(found) < len(expected) {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after %d records: %w", len(found), err)
		}
		fetches.EachRecord(func(record *kgo.Record) { found[string(record.Value)]++ })
	}
	if !maps.Equal(found, expected) {
		return fmt.Errorf("expected each record once, and got %v", found)
	}
	return nil
}

// fill creates the topic, and returns how often it has each value.
func fill(ctx context.Context, client *kgo.Client) (map[string]int, error) {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: partitions, ReplicationFactor: 1}}
	if _, err := request.RequestWith(ctx, client); err != nil {
		return nil, err
	}
	values := map[string]int{}
	var all []*kgo.Record
	for number := range records {
		values[strconv.Itoa(number)] = 1
		all = append(all, &kgo.Record{Topic: topic, Partition: int32(number % partitions), Value: []byte(strconv.Itoa(number))})
	}
	return values, client.ProduceSync(ctx, all...).FirstErr()
}

// takeAll joins the group, and returns a heartbeat that reports all partitions.
func takeAll(ctx context.Context, client *kgo.Client) (*kmsg.ConsumerGroupHeartbeatRequest, error) {
	request := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	request.Group, request.MemberID = group, "stubborn"
	request.RebalanceTimeoutMillis = rebalanceTimeoutMs
	request.SubscribedTopicNames = []string{topic}
	request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for {
		response, err := heartbeat(ctx, client, request)
		if err != nil && !kerr.IsRetriable(err) {
			return nil, err
		}
		if err == nil {
			request.MemberEpoch = response.MemberEpoch
			if response.Assignment != nil && len(response.Assignment.Topics) > 0 {
				all := response.Assignment.Topics[0]
				request.Topics = append(request.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: all.TopicID, Partitions: all.Partitions})
				return request, nil
			}
		}
		time.Sleep(pause)
	}
}

func heartbeat(ctx context.Context, client *kgo.Client, request *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	return response, kerr.ErrorForCode(response.ErrorCode)
}
