package main

import _ "time/tzdata" // the container image has no time zone files
