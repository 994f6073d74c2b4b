// franz-go before 1.22.1 acknowledges on a second connection: go build -modfile=franz-1.21.mod ./cmd/shareworker
module millstream/clients

go 1.27

require (
	github.com/klauspost/compress v1.20.3
	github.com/pierrec/lz4/v4 v4.1.33
	github.com/twmb/franz-go v1.21.7
)

require github.com/twmb/franz-go/pkg/kmsg v1.13.1 // indirect
