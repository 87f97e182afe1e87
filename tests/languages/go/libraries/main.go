// Passes each value through the library that its key names. docs/guides/go.md lists them.
package main

import (
	"fmt"
	"time"

	"github.com/expr-lang/expr"
	"github.com/go-playground/validator/v10"
	"github.com/go-resty/resty/v2"
	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/klauspost/compress/zstd"
	"github.com/shopspring/decimal"
	"github.com/tidwall/gjson"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"millstream"
	"millstream/transform"
)

func main() {
	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		return r.WithValue(fmt.Append(nil, must(use(string(r.Key), string(r.Value)))))
	})
}

func use(library, text string) (result any, err error) {
	switch library {
	case "uuid":
		return must(uuid.NewV7()).Version(), nil
	case "gjson":
		return gjson.Get(text, "a.1"), nil
	case "validator":
		return validator.New().Var(text, "url|email") == nil, nil
	case "decimal":
		return must(decimal.NewFromString(text)).Add(decimal.New(2, -1)), nil
	case "yaml":
		err = yaml.Unmarshal([]byte(text), &result)
		return result, err
	case "protobuf":
		var decoded wrapperspb.StringValue
		err = proto.Unmarshal(must(proto.Marshal(wrapperspb.String(text))), &decoded)
		return decoded.Value, err
	case "zstd":
		compressed := must(zstd.NewWriter(nil)).EncodeAll([]byte(text), nil)
		return string(must(must(zstd.NewReader(nil)).DecodeAll(compressed, nil))), nil
	case "expr":
		return expr.Eval(text, map[string]any{"a": 4})
	case "resty":
		return resty.New().SetTimeout(5 * time.Second).R().SetBody(map[string]int{"q": 1}).Post(text)
	case "jwt":
		key := make([]byte, 32)
		signed := must(jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": text}).SignedString(key))
		return must(jwt.Parse(signed, func(*jwt.Token) (any, error) { return key, nil })).Claims.GetSubject()
	}
	return nil, fmt.Errorf("no library %q", library)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
