// Package group has the pre-send check for paused groups and cancelled jobs, and the warnings of group operations.
//
// Pausing or cancelling a group writes one row in groups, which a pre-send check reads. Sending therefore stops equally
// fast for any size of group. The check gives a paused job an infinite due time.
//
// sweep_group then resumes or cancels the jobs in batches. The first batch runs in the caller's transaction, which is
// enough for a small group, and workers run the rest. A claimed job only gets a cancel_reason, which applies unless the
// job is sent.
//
// replace_group checks the outcome of every job that the group still has. Continuing from a cursor would miss a job that
// commits late.
//
// A pause in all tenants is one more row, with a reserved tenant name. It therefore covers tenants that have no jobs yet,
// and no tenant can end it. Resuming or cancelling in all tenants starts a sweep for each tenant, in one transaction.
//
// Lists of groups, and of a group's tenants, are skip scans of the jobs' indexes. Scheduling thus maintains no table of
// groups.
//
// There can be millions of groups, so they cannot each be a partition. Only groups of more than 100 jobs are hashed into
// 256 subqueues. That keeps a campaign from blocking its tenant's other jobs.
package group
