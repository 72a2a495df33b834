//go:build nopostgres

package main

var postgres = system[tables]{name: "postgres"}
