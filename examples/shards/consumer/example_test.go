package consumer

import "fmt"

// The consumer's login needs access to these topics. A source writes only to the first two.
func ExampleTopics() {
	for _, topic := range Topics("north") {
		fmt.Println(topic)
	}
	fmt.Println(DeadLetterTopic("north"))

	// Output:
	// notifyq.forward.north.normal
	// notifyq.forward.north.high
	// notifyq.forward.north.normal.retry
	// notifyq.forward.north.high.retry
	// notifyq.forward.north.dead
}
