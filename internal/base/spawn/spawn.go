// Package spawn runs functions on reused goroutines. Growing a new stack for each would take about a tenth of the CPU time
// of a templated mail or a relayed event.
package spawn

import "time"

// reuseFor is how long a goroutine accepts further work. Each of a busy relay's 500 gets only about 20 events a second.
const reuseFor = 2 * time.Second

// Pool holds the goroutines that wait for work.
type Pool struct {
	work chan func()
	done <-chan struct{}
}

// NewPool returns a pool whose idle goroutines end when done is closed.
func NewPool(done <-chan struct{}) *Pool {
	return &Pool{work: make(chan func()), done: done}
}

// Go is like a go statement. It never waits for a goroutine to become idle.
func (p *Pool) Go(f func()) {
	select {
	case p.work <- f:
	default:
		go p.run(f)
	}
}

func (p *Pool) run(f func()) {
	retire := time.After(reuseFor)
	for {
		f()
		select {
		case f = <-p.work:
		case <-retire:
			return
		case <-p.done:
			return
		}
	}
}
