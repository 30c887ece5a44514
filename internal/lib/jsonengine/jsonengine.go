// Package jsonengine tells the two implementations of encoding/json apart.
package jsonengine

import "encoding/json"

// V2 reports whether encoding/json is built on encoding/json/v2, as it is by default from Go 1.27
// on. It then calls the methods MarshalJSONTo and UnmarshalJSONFrom, inlines a field that is tagged
// embed, and names map keys in its errors.
var V2 = inlinesEmbed()

func inlinesEmbed() bool {
	var probe struct {
		Inner struct{ A int } `json:",embed"`
	}
	text, _ := json.Marshal(probe) // This type always encodes.
	return string(text) == `{"A":0}`
}
