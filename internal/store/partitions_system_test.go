package store

import "testing"

func TestSystemSurveyFindsDuePartitionsAcrossPages(t *testing.T) {
	t.Parallel()
	checkSurvey(t, surveyPartitions, 2)
}
