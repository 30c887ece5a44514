// Package browsertest tries the console in Chromium.
//
//	go test ./console/browsertest -args -shots /tmp/shots      # and keep a picture of each screen
//	go test ./console/browsertest -run TestServe -v -timeout 0 -args -serve localhost:8099
package browsertest
