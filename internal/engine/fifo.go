package engine

import "slices"

// fifo is a queue that frees the memory of removed entries.
type fifo struct {
	jobs []*Job
	head int
}

func (f *fifo) len() int { return len(f.jobs) - f.head }

func (f *fifo) push(j *Job) { f.jobs = append(f.jobs, j) }

func (f *fifo) front() *Job { return f.jobs[f.head] }

func (f *fifo) pop() *Job {
	j := f.jobs[f.head]
	f.jobs[f.head] = nil
	f.head++
	if f.head > f.len() { // or a queue that never runs empty would grow forever
		f.jobs, f.head = slices.Delete(f.jobs, 0, f.head), 0
	}
	return j
}

// first returns up to n jobs from the front without removing them.
func (f *fifo) first(n int) []*Job {
	return f.jobs[f.head:][:max(0, min(n, f.len()))]
}

func (f *fifo) remove(j *Job) bool {
	i := slices.Index(f.jobs[f.head:], j)
	if i < 0 {
		return false
	}
	if i == 0 {
		f.pop()
	} else {
		f.jobs = slices.Delete(f.jobs, f.head+i, f.head+i+1)
	}
	return true
}
