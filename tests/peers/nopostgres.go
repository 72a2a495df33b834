//go:build nopostgres

package main

import "context"

var postgres = system[tables]{name: "postgres"}

func compareProtocol(context.Context, options) ([]line, error) { return nil, nil }
