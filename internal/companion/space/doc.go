// Package space tells whether a directory can take more data. Companions check their own directories
// with it, and helios doctor those that it is given. It changes no file.
package space
