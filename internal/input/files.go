package input

import (
	"encoding/pem"
	"errors"
	"io"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Text decodes a text file, which may begin with a byte order mark.
func Text(file []byte) string {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), file) // it replaces what it cannot decode
	return string(text)
}

// TextReader is Text for a file that may be larger than the memory.
func TextReader(file io.Reader) io.Reader {
	return transform.NewReader(file, unicode.BOMOverride(transform.Nop))
}

// TrimLines removes the white space around each line.
func TrimLines(text string) string {
	var trimmed strings.Builder
	for line := range strings.Lines(text) {
		trimmed.WriteString(strings.TrimSpace(line) + "\n")
	}
	return trimmed.String()
}

// PEM returns all blocks of a file. It fails if one is damaged, which pem.Decode would skip.
func PEM(file []byte) (blocks []*pem.Block, _ error) {
	text := TrimLines(Text(file))
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	if len(blocks) != max(strings.Count(text, "-BEGIN "), strings.Count(text, "-END ")) {
		return nil, errors.New("a PEM block is damaged or cut short")
	}
	return blocks, nil
}
