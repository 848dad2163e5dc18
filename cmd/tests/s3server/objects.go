package s3server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
)

// These methods use SeaweedFS's file API, so they do not depend on the S3 client under test. Keys are relative to
// the bucket.

const uploadsDir = ".uploads"

// SeaweedFS cancels the requests that follow a slow one on a connection.
var client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}

func request(method, url string, body []byte) ([]byte, error) {
	req, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return nil, fmt.Errorf("%s: %w", url, fs.ErrNotExist)
	case resp.StatusCode >= 300:
		return nil, fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, data)
	}
	return data, err
}

func (s *Server) fileURL(key string) string {
	return (&url.URL{Scheme: "http", Host: s.addrs["filer.port"], Path: "/buckets/" + Bucket + "/" + key}).String()
}

// Get returns an object.
func (s *Server) Get(key string) ([]byte, error) { return request(http.MethodGet, s.fileURL(key), nil) }

// Put creates or replaces an object.
func (s *Server) Put(key string, data []byte) error {
	_, err := request(http.MethodPut, s.fileURL(key), data)
	return err
}

// Delete removes an object.
func (s *Server) Delete(key string) error {
	_, err := request(http.MethodDelete, s.fileURL(key), nil)
	return err
}

// List returns the sorted keys of the objects below dir.
func (s *Server) List(dir string) (keys []string, err error) {
	entries, err := s.readDir(dir)
	for _, e := range entries {
		key := path.Join(dir, path.Base(e.FullPath))
		if !e.Mode.IsDir() {
			keys = append(keys, key)
		} else if key != uploadsDir {
			below, err := s.List(key)
			if err != nil {
				return nil, err
			}
			keys = append(keys, below...)
		}
	}
	slices.Sort(keys)
	return keys, err
}

// Uploads returns the keys of the unfinished multipart uploads below dir.
func (s *Server) Uploads(dir string) (keys []string, err error) {
	entries, err := s.readDir(uploadsDir)
	for _, e := range entries {
		if key := strings.TrimPrefix(string(e.Extended["key"]), "/"); dir == "" || strings.HasPrefix(key, dir+"/") {
			keys = append(keys, key)
		}
	}
	return keys, err
}

type entry struct {
	FullPath string
	Mode     fs.FileMode
	Extended map[string][]byte
}

func (s *Server) readDir(dir string) (entries []entry, err error) {
	for last := ""; ; last = path.Base(entries[len(entries)-1].FullPath) {
		data, err := request(http.MethodGet, strings.TrimSuffix(s.fileURL(dir), "/")+"/?limit=1000&lastFileName="+url.QueryEscape(last), nil)
		if errors.Is(err, fs.ErrNotExist) {
			return entries, nil
		}
		var page struct{ Entries []entry }
		if err == nil {
			err = json.Unmarshal(data, &page)
		}
		if err != nil || len(page.Entries) == 0 {
			return entries, err
		}
		entries = append(entries, page.Entries...)
	}
}
