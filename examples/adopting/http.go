package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// httpTimeout bounds a request to another service, and the shutdown of a server.
const httpTimeout = 30 * time.Second

// serveHTTP serves until ctx ends, and then lets the open requests finish.
func serveHTTP(ctx context.Context, address string, handler http.Handler) error {
	server := &http.Server{Addr: address, Handler: handler, ReadHeaderTimeout: httpTimeout}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	shutdownCtx, cancel := context.WithTimeout(context.Background(), httpTimeout)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}

// postTransfer posts a transfer as JSON, and fails unless the answer is a success.
func postTransfer(ctx context.Context, url string, t transfer) error {
	ctx, cancel := context.WithTimeout(ctx, httpTimeout)
	defer cancel()

	body, err := json.Marshal(t)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("the answer is %s", response.Status)
	}
	return nil
}
