package awsauth

import (
	"regexp"
	"strings"
)

var regionForm = regexp.MustCompile(`^[a-z]{2,}(-[a-z0-9]+)+$`)

// IsRegion reports whether text has the form of a region's name.
func IsRegion(text string) bool { return regionForm.MatchString(text) }

// The SDK does not export its table of partitions. No prefix here begins with another.
var partitionsByPrefix = map[string]string{
	"cn-":      "aws-cn",
	"eu-isoe-": "aws-iso-e",
	"eusc-":    "aws-eusc",
	"us-gov-":  "aws-us-gov",
	"us-iso-":  "aws-iso",
	"us-isob-": "aws-iso-b",
	"us-isof-": "aws-iso-f",
}

// Partition returns the second field of the ARNs in a region.
func Partition(region string) string {
	for prefix, partition := range partitionsByPrefix {
		if strings.HasPrefix(region, prefix) {
			return partition
		}
	}
	return "aws"
}
