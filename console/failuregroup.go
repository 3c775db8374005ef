package console

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
)

// failureToken identifies a failure group in URLs, which must not contain the provider's text. It consists of a sample job
// and a hash of the group's error, so a link cannot select another group after that job has changed.
func failureToken(sample uuid.UUID, group string) string {
	sum := sha256.Sum256([]byte(group))
	return sample.String() + "." + hex.EncodeToString(sum[:8])
}

// findFailureGroup resolves a failureToken from its sample job, that job's history or the latest failures. A bare job ID
// selects the job's current group.
func (req *request) findFailureGroup(token string) (name string, channel notifyq.Channel, err error) {
	sample, _, hashed := strings.Cut(token, ".")
	id, err := uuid.Parse(sample)
	if err != nil {
		return "", "", errNoGroup
	}

	job, err := req.client.Get(req.ctx(), id)
	if err != nil && !errors.Is(err, notifyq.ErrNotFound) {
		return "", "", err
	}

	matches := func(group string) bool { // an empty group would select every job
		return group != "" && (!hashed || failureToken(id, group) == token)
	}

	if group := failureGroup(&job); matches(group) {
		return group, job.Channel, nil
	}
	if !hashed {
		return "", "", errNoGroup
	}

	// A match among the job's attempts counts even if the latest failures cannot be read.
	groups, err := req.knownFailureGroups(id)
	if i := slices.IndexFunc(groups, matches); i >= 0 {
		return groups[i], job.Channel, nil
	}
	if err != nil {
		return "", "", err
	}
	return "", "", errNoGroup
}

// knownFailureGroups returns the groups of a job's attempts and of the latest failures.
func (req *request) knownFailureGroups(id uuid.UUID) ([]string, error) {
	attempts, err := req.client.Attempts(req.ctx(), id)
	if err != nil && !errors.Is(err, notifyq.ErrNotFound) {
		return nil, err
	}

	var groups []string
	for i := range attempts {
		groups = append(groups, errorkind.Of(attempts[i].Error))
	}

	latest, err := req.client.Failures(req.ctx(), notifyq.FailuresParams{})
	if err != nil {
		return groups, err
	}

	for _, kind := range latest.Kinds {
		groups = append(groups, kind.Error)
	}
	return groups, nil
}
