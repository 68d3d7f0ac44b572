// Package exceptions names the exceptions with which controllers respond:
//
//	if errors.Is(err, exceptions.ClusterNotFoundException) {
package exceptions

// Name is AWS's name of an exception.
type Name string

func (n Name) Error() string { return string(n) }
