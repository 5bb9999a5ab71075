package app

import "bytes"

// An app has one "read" in flight for each run or task. The reads that wait behind it may travel in its field "also".

const (
	// readsTogetherMax bounds the reads in that field.
	readsTogetherMax = 256
	// pagesTogetherBytes is the size of a response at which the remaining reads are left to the app's next message.
	pagesTogetherBytes = 512 << 10
)

// serveReads passes a message "read" to serve, and then as many of the reads within it as fit. It returns the joint response.
func serveReads(m *message, serve func(*message) ([]byte, error)) ([]byte, error) {
	response, err := serve(m)
	if err != nil || len(m.Also) == 0 {
		return response, err
	}
	var reads []message
	if err := decodeBounded(m.Also, readsTogetherMax, &reads); err != nil {
		return nil, err
	}
	response = append(response[:bytes.LastIndexByte(response, '}')], `,"also":[`...)
	for i := 0; i < len(reads) && len(response) < pagesTogetherBytes; i++ {
		reads[i].Load = m.Load
		page, err := serve(&reads[i])
		if err != nil {
			return nil, err
		}
		if i > 0 {
			response = append(response, ',')
		}
		response = append(response, page...)
	}
	return append(response, "]}"...), nil
}
