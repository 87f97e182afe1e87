module example.com/libraries

go 1.27.0

require (
	github.com/expr-lang/expr v1.18.2
	github.com/go-playground/validator/v10 v10.30.6
	github.com/go-resty/resty/v2 v2.17.2
	github.com/golang-jwt/jwt/v5 v5.5.0
	github.com/google/uuid v1.6.0
	github.com/klauspost/compress v1.21.1
	github.com/shopspring/decimal v1.6.0
	github.com/tidwall/gjson v1.22.4
	go.yaml.in/yaml/v3 v3.0.6
	google.golang.org/protobuf v1.36.12
	millstream v0.0.0
)

replace millstream => ./millstream-sdk

require (
	github.com/gabriel-vasile/mimetype v1.4.17 // indirect
	github.com/go-playground/locales v0.14.3 // indirect
	github.com/go-playground/universal-translator v0.18.3 // indirect
	github.com/leodido/go-urn v1.5.0 // indirect
	github.com/tidwall/match v1.2.3 // indirect
	github.com/tidwall/pretty v1.4.0 // indirect
	golang.org/x/crypto v0.62.0 // indirect
	golang.org/x/net v0.65.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)
