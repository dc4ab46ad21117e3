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
		return missingFeature(feature)
	}
	return nil
}

func missingFeature(feature string) *Error {
	return local(ErrInvalid, "the member lacks the feature %s: upgrade the log, or use the SDK of its version", feature)
}

// jobPolicies is the feature of group limits, snooze, outcomes, seeks and claims on several queues.
const jobPolicies = "job-policies"

// checkPolicies returns misuse, or else the error of a request that needs jobPolicies from a member without them.
func (c *Client) checkPolicies(ctx context.Context, misuse *Error, areNeeded bool) *Error {
	if misuse != nil || !areNeeded {
		return misuse
	}
	if err := c.requireFeature(ctx, jobPolicies); err != nil {
		return failed(err)
	}
	return nil
}
