// Package textfile opens the text files that users supply, as editors and shells save them.
//
// Its readers yield UTF-8 with "\n" between the lines. They remove byte order marks, and decode
// UTF-16 and gzip. Other compressions and archives are refused by name. Bytes that are not UTF-8, as
// in Latin-1, are passed on unchanged.
package textfile
