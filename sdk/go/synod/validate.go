package synod

import (
	"context"
	"errors"
	"unicode/utf8"
)

// ErrInvalidArgument means that the caller made a mistake, which the message names. Nothing was sent.
var ErrInvalidArgument = errors.New("invalid argument")

func invalid(format string, args ...any) *Error {
	return local("", format, args...).because(ErrInvalidArgument)
}

func nilArgument(name string) *Error { return invalid("%s is nil", name) }

func validContext(ctx context.Context) *Error {
	if ctx == nil {
		return nilArgument("ctx")
	}
	return nil
}

// validText rejects what protobuf cannot encode as a string. gRPC would end the whole stream for it.
func validText(name, text string) *Error {
	if !utf8.ValidString(text) {
		return invalid("%s is not UTF-8: %q", name, text)
	}
	return nil
}

func applyOptions[T any, O ~func(*T)](target *T, options []O) *Error {
	for at, option := range options {
		if option == nil {
			return invalid("options[%d] is nil", at)
		}
		option(target)
	}
	return nil
}
