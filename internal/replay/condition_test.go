package replay

import (
	"testing"

	"github.com/ackafter/ackafter/broker"
)

func TestConditions(t *testing.T) {
	t.Parallel()
	m := &broker.Message{
		ID: "m1", Key: []byte("\xff|1"), Headers: broker.Headers{{Name: "Kind", Value: []byte("a")}, {Name: "kind", Value: []byte("b")}},
		Body: []byte("\ufeff" + ` {"t\u0079pe":"p\u0061id","odd":"=a,|\\ \"\n","a.b=c,d":1,"n":1.50,"s":"1.50","big":9007199254740993,` +
			`"empty":"","null":null,"ok":true,"items":[ 1 , {"sku":"x"} ]}`),
	}
	for text, want := range map[string]verdict{
		"json:type=paid":            fieldMatches,
		"json:type;v1=paid":         fieldMatches,
		"json:type=Paid":            fieldDiffers,
		"json:Type=paid":            fieldAbsent,
		"json:type.x=paid":          fieldAbsent,
		"json:odd==a,|\\ \"\n":      fieldMatches,
		`json:a\.b\=c\,d=1`:         fieldMatches,
		"json:n=15e-1":              fieldMatches,
		"json:s=1.5":                fieldDiffers,
		"json:big=9007199254740992": fieldDiffers,
		"json:empty=":               fieldMatches,
		"json:null=null":            fieldMatches,
		"json:ok=true":              fieldMatches,
		"json:items.1.sku=x":        fieldMatches,
		"json:items.2=x":            fieldAbsent,
		"json:items=x":              fieldDiffers,
		"header:KIND=b":             fieldMatches,
		"header:other=":             fieldAbsent,
		"broker-key=\xff|1":         fieldMatches,
		"message-id=m1":             fieldMatches,
		"unwrap(gzip|json:n)=1":     bodyUnreadable,
	} {
		conditions, err := ParseConditions([]string{text})
		if err != nil {
			t.Fatal(err)
		}
		if got := conditions[0].test(m); got != want {
			t.Errorf("%q: verdict %d, want %d", text, got, want)
		}
	}
}
