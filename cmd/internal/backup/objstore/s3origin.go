package objstore

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// peekBytes is enough for the beginning of any of S3's documents.
const peekBytes = 4 << 10

// originGuard fails the responses that would read as an absence, unless they are S3's own. The client takes any 404 for
// NoSuchKey, and any page for an empty listing, although a proxy may have sent them. The response to HEAD has no body,
// so its caller must confirm a 404.
type originGuard struct{ next http.RoundTripper }

func (g originGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := g.next.RoundTrip(req)
	if err != nil || req.Method == http.MethodHead {
		return resp, err
	}
	missing := resp.StatusCode == http.StatusNotFound
	if !missing && (resp.StatusCode != http.StatusOK || !req.URL.Query().Has("list-type")) {
		return resp, nil
	}
	start, err := io.ReadAll(io.LimitReader(resp.Body, peekBytes))
	if err == nil && (missing && !isS3Error(start) || !missing && !isListing(start)) {
		err = fmt.Errorf("the response %q is not from S3: check the endpoint, and any proxy in front of it", resp.Status)
	}
	if err != nil {
		return nil, errors.Join(err, resp.Body.Close())
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), resp.Body), resp.Body}
	return resp, nil
}

func isS3Error(start []byte) bool {
	var e struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}
	_ = xml.Unmarshal(start, &e) // a long document is cut off after its code
	return e.Code != ""
}

// isListing accepts any root element with "List" in its name, because servers disagree on the rest of it.
func isListing(start []byte) bool {
	var root struct{ XMLName xml.Name }
	_ = xml.Unmarshal(start, &root) // a long document is cut off after its root's name
	return strings.Contains(root.XMLName.Local, "List")
}
