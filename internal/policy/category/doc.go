// Package category applies stored category policies in the pre-send checks. It decides quiet hours itself, and passes limits
// to package ratelimit.
//
// # Category limits
//
// A pre-send check attaches a category's limits to the job. Admission applies them under the same recipient lock as the
// worker's own limits. They reserve no future times, because quiet hours and policy changes would invalidate those.
//
// A deferred job stores a hash of its policy in waits_for. Workers scan the distinct hashes, and wake the jobs whose hash
// is outdated. A single update at the time of a policy change would miss the jobs whose deferral commits just after it.
//
// # Waitlists
//
// Suppose that 5,000 jobs wait behind a limit of one a minute. Each is due when the limit next allows a job, which is
// called an opening. Every opening would then claim all 5,000.
//
// Therefore, only the oldest jobs stay due. The others move to a waitlist (internal/policy/category/waitlist.go), and a
// maintenance task releases them in batches as the jobs ahead of them leave. Giving each job a fixed due time would leave
// openings unused after a cancellation, and would lose the jobs' order after a pause. A waitlist only decides when jobs
// are claimed. Admission enforces the limit.
//
//   - A claimed job cannot join a waitlist. The worker therefore notes a refused job only after its deferral has
//     committed, and the task then moves it.
//   - A waitlist has an end time, at which its jobs are due even if that task never runs.
//   - Near an opening, a pre-send check defers a new job that would overtake an older one on the waitlist.
//   - A waitlist moves only when the jobs ahead of it do, so whatever stops one of its jobs must stop them all. Each
//     address therefore has its own waitlist, and jobs with an assigned provider stay off it.
//   - Primaries and fallbacks stay off it too, because a fallback's due time follows its primary's.
package category
