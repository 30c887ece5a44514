// Package browsertest tests the console in Chromium. The first command below also saves a
// screenshot of each page. The second serves the test data for viewing in your own browser.
//
//	go test ./console/browsertest -args -shots /tmp/shots
//	go test ./console/browsertest -run TestServe -v -timeout 0 -args -serve localhost:8099
package browsertest
