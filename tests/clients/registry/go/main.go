// Uses a schema registry through franz-go's package sr. Arguments: its URL, and a prefix for subjects.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return value
}

func equal[T any](what string, got, want T) {
	if !reflect.DeepEqual(got, want) {
		log.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// code returns the registry's error code, or 0.
func code[T any](_ T, err error) int {
	var refusal *sr.ResponseError
	if errors.As(err, &refusal) {
		return refusal.ErrorCode
	}
	return must(0, err)
}

func record(fields string) sr.Schema {
	return sr.Schema{Schema: `{"type":"record","name":"FranzGo","fields":[` + fields + `]}`}
}

func versions(client *sr.Client, subject string) {
	one, two := record(`{"name":"a","type":"int"}`), record(`{"name":"a","type":"long"}`)
	first := must(client.CreateSchema(ctx, subject, one))
	second := must(client.CreateSchema(ctx, subject, two))
	equal("versions", must(client.SubjectVersions(ctx, subject)), []int{1, 2})
	equal("the same schema", must(client.CreateSchema(ctx, subject, one)).ID, first.ID)
	equal("look-up", must(client.LookupSchema(ctx, subject, one)).Version, 1)
	equal("latest", must(client.SchemaByVersion(ctx, subject, -1)).ID, second.ID)
	equal("by id", must(client.SchemaByID(ctx, first.ID)).Schema, one.Schema)
	equal("by GUID", must(client.SchemaByGUID(ctx, second.GUID)).Schema.Schema, two.Schema)
	equal("text", must(client.SchemaTextByVersion(ctx, subject, 2)), two.Schema)
	equal("all", len(must(client.AllSchemas(sr.WithParams(ctx, sr.SubjectPrefix(subject))))), 2)

	other := record(`{"name":"b","type":"int"}`)
	checked := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -1, other))
	equal("compatible", checked.Is, false)
	equal("reason", strings.Contains(strings.Join(checked.Messages, ""), "version 2"), true)
	equal("incompatible", code(client.CreateSchema(ctx, subject, other)), 409)
	set := client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, subject)[0]
	equal("set level", must(set.Level, set.Err), sr.CompatNone)
	equal("level", client.Compatibility(ctx, subject)[0].Level, sr.CompatNone)
	equal("any change", must(client.CreateSchema(ctx, subject, other)).Version, 3)
	equal("reset level", client.ResetCompatibility(ctx, subject)[0].Level, sr.CompatNone)

	must(0, client.DeleteSchema(ctx, subject, 3, sr.SoftDelete))
	equal("deleted version", code(client.SchemaByVersion(ctx, subject, 3)), 40402)
	equal("hard delete first", code(client.DeleteSubject(ctx, subject, sr.HardDelete)), 40405)
	equal("soft delete", must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2})
	must(client.SchemaByID(ctx, first.ID))
	equal("hard delete", must(client.DeleteSubject(ctx, subject, sr.HardDelete)), []int{1, 2, 3})
	equal("deleted id", code(client.SchemaByID(ctx, first.ID)), 40403)
}

func references(client *sr.Client, subject string) {
	base := sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message Base { int32 a = 1; }`}
	must(client.CreateSchema(ctx, subject+"/base.proto", base))
	user := sr.Schema{
		Type:       sr.TypeProtobuf,
		Schema:     `syntax = "proto3"; import "base.proto"; message User { Base base = 1; }`,
		References: []sr.SchemaReference{{Name: "base.proto", Subject: subject + "/base.proto", Version: 1}},
	}
	created := must(client.CreateSchema(ctx, subject, user))
	equal("type", created.Type, sr.TypeProtobuf)
	equal("references", created.References, user.References)
	equal("referenced by", must(client.SchemaReferences(ctx, subject+"/base.proto", 1))[0].ID, created.ID)
	equal("still referenced", code(client.DeleteSubject(ctx, subject+"/base.proto", sr.SoftDelete)), 42206)
}

func imports(client *sr.Client, subject string) {
	schema := sr.Schema{Type: sr.TypeJSON, Schema: `{"type": "object", "title": "` + subject + `"}`}
	newest := must(client.CreateSchema(ctx, subject+"-probe", sr.Schema{Type: sr.TypeJSON, Schema: `{"title":"` + subject + `"}`}))
	set := client.SetMode(ctx, sr.ModeImport, subject)[0]
	equal("mode", must(set.Mode, set.Err), sr.ModeImport)
	imported := must(client.CreateSchemaWithIDAndVersion(ctx, subject, schema, newest.ID+1000, 5))
	equal("imported", []any{imported.ID, imported.Version, imported.Schema.Schema}, []any{newest.ID + 1000, 5, schema.Schema})
	must(0, client.ResetMode(ctx, subject)[0].Err)
}

func main() {
	log.SetFlags(log.Lshortfile)
	client, prefix := must(sr.NewClient(sr.URLs(os.Args[1]))), os.Args[2]
	equal("types", len(must(client.SupportedTypes(ctx))), 3)
	versions(client, prefix+"-versions")
	references(client, prefix+"-references")
	imports(client, prefix+"-imports")
}
