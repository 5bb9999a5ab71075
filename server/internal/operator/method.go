package operator

import (
	"context"
	"reflect"

	"github.com/baton-cluster/baton/admin"
)

// Go compiles a generic function once for each admin method that uses it. So the generic functions of this package only
// check that a method, its handler and its request belong together. They pass them on as the types of this file.

// method is an admin.Method whose types are values.
type method struct {
	admin.Method[any, any]
	request, response reflect.Type
}

func methodOf[Req, Resp any](m admin.Method[Req, Resp]) method {
	return method{admin.Method[any, any](m), reflect.TypeFor[Req](), reflect.TypeFor[Resp]()}
}

// A handler executes one method.
type handler[Req, Resp any] = func(context.Context, Req) (Resp, error)

// anyHandler is a handler whose request and response have the types of its method. After an error, the response may be nil.
type anyHandler = handler[any, any]

func untyped[Req, Resp any](fn handler[Req, Resp]) anyHandler {
	return func(ctx context.Context, req any) (any, error) { return fn(ctx, req.(Req)) }
}

// typed converts the results of an anyHandler.
func typed[Resp any](resp any, err error) (Resp, error) {
	r, _ := resp.(Resp)
	return r, err
}

// decodeAs returns a new value of type t, which decode has filled through a pointer.
func decodeAs(t reflect.Type, decode func(pointer any) error) (any, error) {
	v := reflect.New(t)
	err := decode(v.Interface())
	return v.Elem().Interface(), err
}
