package synod

import (
	"context"

	"synod.dev/sdk/go/synodpb"
)

// requireFeature fails unless the member has the feature. An older member would ignore the fields that it does not know.
func (c *Client) requireFeature(ctx context.Context, feature string) error {
	if _, isKnown := c.features.Load(feature); isKnown {
		return nil
	}
	info, err := retry(ctx, c, c.cluster.ServerInfo, &synodpb.ServerInfoRequest{})
	if err != nil {
		return err
	}
	for _, name := range info.GetFeatures() {
		c.features.Store(name, true)
	}
	if _, isKnown := c.features.Load(feature); !isKnown {
		return local(ErrInvalid, "the member lacks the feature %s: upgrade the log, or use the SDK of its version", feature)
	}
	return nil
}
