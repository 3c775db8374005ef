package main

import (
	"errors"
	"os"
)

const canFreeze = false

func freeze(*os.Process) (thaw func() error, err error) { return nil, errors.ErrUnsupported }
