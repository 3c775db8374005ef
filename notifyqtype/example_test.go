package notifyqtype_test

import (
	"fmt"

	"github.com/notifyq/notifyq/notifyqtype"
)

// A program selects a problem by its code, because the text may change.
func ExampleProblemCode() {
	health := notifyqtype.Health{ // as Client.Health returns it
		Problems: []notifyqtype.Problem{{Code: notifyqtype.ProblemNoWorker, Channel: notifyqtype.ChannelSMS}},
	}

	for _, problem := range health.Problems {
		if problem.Code == notifyqtype.ProblemNoWorker {
			fmt.Println("start a worker for", problem.Channel)
		}
	}
	// Output: start a worker for SMS
}
