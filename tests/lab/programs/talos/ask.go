package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/resource/protobuf"
	"github.com/siderolabs/talos/pkg/machinery/client"
	"go.yaml.in/yaml/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	// Imported for their side effect: they register the resource types that the Talos client can decode.
	_ "github.com/siderolabs/talos/pkg/machinery/resources/block"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/cluster"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/etcd"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/network"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
)

const (
	// defaultTimeout applies to calls that set no timeout.
	defaultTimeout = 30 * time.Second
	// maxMessages limits how many messages of a stream are printed. All of them are checked for unknown fields.
	maxMessages = 20
)

// callBatch is the input of the ask subcommand: calls that are sent to one node, in order.
type callBatch struct {
	Talosconfig string `json:"talosconfig"`
	Context     string `json:"context"`
	Node        string `json:"node"`
	Calls       []call `json:"calls"`
}

type call struct {
	// Method is the full gRPC method name, such as machine.MachineService/Version.
	Method  string          `json:"method"`
	Request json.RawMessage `json:"request"`
	// TimeoutMS is the timeout in milliseconds. Zero selects defaultTimeout.
	TimeoutMS int64 `json:"within_ms"`
}

// callResult is the outcome of a call, decoded with the upstream Talos types.
type callResult struct {
	Method string `json:"method"`
	// Code is the name of the gRPC status code.
	Code string `json:"code"`
	// Message is the gRPC error message of a failed call.
	Message string `json:"message"`
	TookMS  int64  `json:"took_ms"`
	// Count is the number of messages received. Messages holds the first maxMessages of them.
	Count    int               `json:"count"`
	Messages []json.RawMessage `json:"messages"`
	// UnknownFieldsIn lists the types of the messages that had fields which Talos does not define.
	UnknownFieldsIn []string `json:"unknown"`
	// Resource is the spec of the returned COSI resource, if there is one.
	Resource any `json:"resource,omitempty"`
	// DecodeError explains why the Talos client could not decode the resource.
	DecodeError string `json:"unreadable,omitempty"`
}

// runCalls reads a callBatch from stdin and prints a JSON array with one callResult per call.
func runCalls() error {
	var batch callBatch
	if err := decodeStdin(&batch); err != nil {
		return err
	}

	ctx := context.Background()

	talosClient, err := client.New(ctx,
		client.WithConfigFromFile(batch.Talosconfig),
		client.WithContextName(batch.Context),
		client.WithEndpoints(batch.Node),
	)
	if err != nil {
		return err
	}

	defer talosClient.Close() //nolint:errcheck // the process is about to exit

	results := make([]callResult, 0, len(batch.Calls))

	for _, call := range batch.Calls {
		result, err := call.invoke(ctx, talosClient.Conn())
		if err != nil {
			return fmt.Errorf("%s: %w", call.Method, err)
		}

		results = append(results, result)
	}

	return json.NewEncoder(os.Stdout).Encode(results)
}

// invoke sends the call. It returns an error only if the call is malformed; RPC failures are reported in the result.
func (c call) invoke(ctx context.Context, conn *grpc.ClientConn) (callResult, error) {
	method, err := findMethod(c.Method)
	if err != nil {
		return callResult{}, err
	}

	request, err := newMessage(method.Input())
	if err != nil {
		return callResult{}, err
	}

	if len(c.Request) > 0 {
		if err := protojson.Unmarshal(c.Request, request); err != nil {
			return callResult{}, err
		}
	}

	timeout := defaultTimeout
	if c.TimeoutMS > 0 {
		timeout = time.Duration(c.TimeoutMS) * time.Millisecond
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	result := callResult{Method: c.Method, Messages: []json.RawMessage{}, UnknownFieldsIn: []string{}}
	start := time.Now()
	rpcErr := exchange(ctx, conn, method, request, result.addReply)
	result.TookMS = time.Since(start).Milliseconds()
	result.Code = status.Code(rpcErr).String()

	if rpcErr != nil {
		result.Message = status.Convert(rpcErr).Message()
	}

	return result, nil
}

// exchange sends request to a unary or server-streaming method and passes each reply to onReply.
func exchange(ctx context.Context, conn *grpc.ClientConn, method protoreflect.MethodDescriptor, request proto.Message,
	onReply func(proto.Message) error,
) error {
	streamDesc := &grpc.StreamDesc{ServerStreams: method.IsStreamingServer()}
	path := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())

	stream, err := conn.NewStream(ctx, streamDesc, path)
	if err != nil {
		return err
	}

	if err := stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if err := stream.CloseSend(); err != nil {
		return err
	}

	for {
		reply, err := newMessage(method.Output())
		if err != nil {
			return err
		}

		if err := stream.RecvMsg(reply); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}

			return err
		}

		if err := onReply(reply); err != nil {
			return err
		}

		if !method.IsStreamingServer() {
			return nil
		}
	}
}

func (a *callResult) addReply(reply proto.Message) error {
	a.Count++
	a.UnknownFieldsIn = append(a.UnknownFieldsIn, typesWithUnknownFields(reply.ProtoReflect())...)

	if response, ok := reply.(*v1alpha1.GetResponse); ok {
		a.addResource(response.GetResource())
	}

	if len(a.Messages) >= maxMessages {
		return nil
	}

	text, err := protojson.MarshalOptions{EmitUnpopulated: true, UseProtoNames: true}.Marshal(reply)
	if err != nil {
		return err
	}

	a.Messages = append(a.Messages, text)

	return nil
}

// addResource decodes a resource as the Talos client does, and records its spec or the error.
func (a *callResult) addResource(encoded *v1alpha1.Resource) {
	spec, err := decodeSpec(encoded)
	if err != nil {
		a.DecodeError = err.Error()
	}

	a.Resource = spec
}

func decodeSpec(encoded *v1alpha1.Resource) (any, error) {
	raw, err := protobuf.Unmarshal(encoded)
	if err != nil {
		return nil, err
	}

	typed, err := protobuf.UnmarshalResource(raw)
	if err != nil {
		return nil, err
	}

	if _, generic := typed.(*protobuf.Resource); generic {
		return nil, fmt.Errorf("Talos has no resource of type %s", encoded.GetMetadata().GetType())
	}

	return untypedSpec(typed)
}

// untypedSpec converts the spec to maps and slices, with the field names of `talosctl get -o yaml`.
func untypedSpec(typed resource.Resource) (any, error) {
	text, err := yaml.Marshal(typed.Spec())
	if err != nil {
		return nil, err
	}

	var spec any

	return spec, yaml.Unmarshal(text, &spec)
}

func findMethod(name string) (protoreflect.MethodDescriptor, error) {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name, "/", ".")))
	if err != nil {
		return nil, err
	}

	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok {
		return nil, errors.New("not a method")
	}

	return method, nil
}

func newMessage(descriptor protoreflect.MessageDescriptor) (proto.Message, error) {
	messageType, err := protoregistry.GlobalTypes.FindMessageByName(descriptor.FullName())
	if err != nil {
		return nil, err
	}

	return messageType.New().Interface(), nil
}

// typesWithUnknownFields returns the type name of each message, including nested ones, that has unknown fields.
func typesWithUnknownFields(message protoreflect.Message) []string {
	var found []string
	if len(message.GetUnknown()) > 0 {
		found = append(found, string(message.Descriptor().FullName()))
	}

	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsMap():
			if field.MapValue().Message() != nil {
				value.Map().Range(func(_ protoreflect.MapKey, value protoreflect.Value) bool {
					found = append(found, typesWithUnknownFields(value.Message())...)

					return true
				})
			}
		case field.Message() == nil:
		case field.IsList():
			for index := range value.List().Len() {
				found = append(found, typesWithUnknownFields(value.List().Get(index).Message())...)
			}
		default:
			found = append(found, typesWithUnknownFields(value.Message())...)
		}

		return true
	})

	return found
}
