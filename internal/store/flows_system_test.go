package store

import "testing"

func TestSystemSurveyFindsDueFlowsAcrossPages(t *testing.T) {
	t.Parallel()
	checkSurvey(t, surveyFlows, 2)
}
