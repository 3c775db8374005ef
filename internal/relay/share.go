package relay

import "sync/atomic"

// sends divides a relay's concurrency among endpoints. An endpoint may take more as long as enough stays free, so hung
// endpoints leave room for the next one, and idle endpoints reserve nothing.
type sends struct {
	most      int
	only      bool // one receiver gets all events
	many      bool // hundreds of endpoints may hang at the same time
	random    func() float64
	taken     atomic.Int64
	receivers atomic.Int64 // endpoints that this relay has used
}

// leaveEnough reports whether an endpoint with has active sends may start another. One unresponsive endpoint gets a
// third of the capacity, and two get a quarter each. A slow endpoint that delays others gets two thirds. Any other
// endpoint leaves a tenth free in case it hangs, unless it is the only one known. With many endpoints, unresponsive
// and slow ones get only one send each from the last half of the capacity.
func (s *sends) leaveEnough(has int, silent, inTheWay bool) bool {
	free := s.most - int(s.taken.Load())
	switch {
	case s.only || has == 0:
		return true
	case s.many && 2*free < s.most && (silent || inTheWay):
		return false
	case silent:
		return 2*has < free
	case inTheWay:
		return has < 2*free
	default:
		return s.receivers.Load() <= 1 || has < 9*(free-1)
	}
}
