package synod

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

// Consumer is a durable named position in the log, the same whichever member is asked. The log is not trimmed past the
// slowest one, so a reader that goes by its consumer's position finds every entry after it, after any restart.
//
// A position goes back only by [Consumer.Seek], so every request is idempotent. Delete a consumer that is no longer used:
// it holds the whole log back.
type Consumer struct {
	client *Client
	name   string
}

// Consumer returns the consumer of a name, 1 to 253 bytes. It sends no request: register it first.
func (c *Client) Consumer(name string) *Consumer { return &Consumer{client: c, name: name} }

func (c *Consumer) validate() *Error { return validText("the name of the consumer", c.name) }

// RegisterOption changes how a consumer is registered.
type RegisterOption func(*synodpb.RegisterConsumerRequest)

// AtIndex registers a consumer that has processed every entry up to index; 0 for a new one that wants the whole log. One
// that is registered before index moves there.
func AtIndex(index uint64) RegisterOption {
	return func(r *synodpb.RegisterConsumerRequest) { r.Index = &index }
}

// WithExpiry removes the consumer after this much inactivity, in the log's time: at least 10 s, or 0 for never.
func WithExpiry(expiry time.Duration) RegisterOption {
	return func(r *synodpb.RegisterConsumerRequest) { r.Expiry = durationpb.New(expiry) }
}

// Registered is a consumer that is registered.
type Registered struct {
	// Index: it has processed every entry up to here. The next entry to read is the one after it.
	Index uint64
	// Created: this call registered it. Otherwise it was registered before, perhaps by an earlier attempt.
	Created bool
}

// Register registers the consumer where the log begins now. One that is registered stays where it is.
func (c *Consumer) Register(ctx context.Context, options ...RegisterOption) (Registered, error) {
	request := &synodpb.RegisterConsumerRequest{Name: c.name}
	if err := cmp.Or(c.validate(), applyOptions(request, options)); err != nil {
		return Registered{}, err
	}
	if expiry := request.GetExpiry().AsDuration(); expiry < 0 {
		return Registered{}, invalid("WithExpiry must not be negative, as %v is", expiry)
	}
	response, err := retry(ctx, c.client, c.client.consumers.RegisterConsumer, request)
	return Registered{Index: response.GetIndex(), Created: response.GetCreated()}, err
}

// Advance records that the consumer has processed every entry up to index. It returns its position, which is further on if
// another call moved it there.
func (c *Consumer) Advance(ctx context.Context, index uint64) (uint64, error) {
	if err := c.validate(); err != nil {
		return 0, err
	}
	request := &synodpb.AdvanceConsumerRequest{Name: c.name, Index: index}
	response, err := retry(ctx, c.client, c.client.consumers.AdvanceConsumer, request)
	return response.GetIndex(), err
}

// Seek puts the consumer anywhere in the log, back as well.
func (c *Consumer) Seek(ctx context.Context, index uint64) (uint64, error) {
	if err := c.validate(); err != nil {
		return 0, err
	}
	request := &synodpb.SeekConsumerRequest{Name: c.name, Index: &index}
	response, err := retry(ctx, c.client, c.client.consumers.SeekConsumer, request)
	return response.GetIndex(), err
}

// Delete forgets the consumer: the log may be trimmed past it.
func (c *Consumer) Delete(ctx context.Context) error {
	if err := c.validate(); err != nil {
		return err
	}
	_, err := retry(ctx, c.client, c.client.consumers.DeleteConsumer, &synodpb.DeleteConsumerRequest{Name: c.name})
	return err
}

// ConsumerInfo is a registered consumer.
type ConsumerInfo struct {
	Name string
	// Index: it has processed every entry up to here.
	Index uint64
	// Lag is how many entries are after its position.
	Lag uint64
	// Expiry is after how long without a request it is removed; 0: never.
	Expiry time.Duration
}

func infoOf(wire *synodpb.Consumer) ConsumerInfo {
	return ConsumerInfo{Name: wire.GetName(), Index: wire.GetIndex(), Lag: wire.GetLag(), Expiry: wire.GetExpiry().AsDuration()}
}

// Get returns the consumer's position, or [ErrNotFound].
func (c *Consumer) Get(ctx context.Context, consistency Consistency) (ConsumerInfo, error) {
	if err := cmp.Or(c.validate(), consistency.validate()); err != nil {
		return ConsumerInfo{}, err
	}
	request := &synodpb.GetConsumerRequest{Name: c.name, Consistency: c.client.wire(consistency)}
	response, err := retry(ctx, c.client, c.client.consumers.GetConsumer, request)
	return infoOf(response.GetConsumer()), err
}

// Consumers returns all consumers, by name.
func (c *Client) Consumers(ctx context.Context, consistency Consistency) ([]ConsumerInfo, error) {
	if err := consistency.validate(); err != nil {
		return nil, err
	}
	response, err := retry(ctx, c, c.consumers.ListConsumers, &synodpb.ListConsumersRequest{Consistency: c.wire(consistency)})
	if err != nil {
		return nil, err
	}
	list := make([]ConsumerInfo, 0, len(response.GetConsumers()))
	for _, consumer := range response.GetConsumers() {
		list = append(list, infoOf(consumer))
	}
	return list, nil
}
