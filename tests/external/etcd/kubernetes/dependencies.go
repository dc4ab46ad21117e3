// Package kubernetes makes `go mod tidy` keep the modules that Kubernetes' storage tests need.
package kubernetes

import _ "k8s.io/apiserver/pkg/storage/etcd3"
