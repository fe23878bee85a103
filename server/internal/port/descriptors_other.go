//go:build !unix

package port

// maxDescriptors returns 0: the limit is not known.
func maxDescriptors() int { return 0 }
