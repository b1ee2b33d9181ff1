// Holds a lock, and sends one request per input line with the Go client.
//
// tests/suite/third_party/clients/limits.rs starts it with a connect string, and describes the
// commands and their answers.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

var (
	data = []byte("server.1=host:1:2")
	open = zk.WorldACL(zk.PermAll)
	// The library has no error of its own for SystemError (-1) or BadArguments (-8).
	codes = map[error]int{nil: 0, zk.ErrUnknown: -1, zk.ErrInvalidACL: -114}
	// Receives the event of the most recent watch.
	fired <-chan zk.Event
)

func perform(client *zk.Conn, request string, argument string) (err error) {
	switch request {
	case "create", "async":
		_, err = client.Create(argument, data, 0, open)
	case "set":
		_, err = client.Set(argument, data, -1)
	case "multi":
		check := &zk.CheckVersionRequest{Path: "/lock", Version: -1}
		_, err = client.Multi(check, &zk.CreateRequest{Path: argument, Data: data, Acl: open})
	case "watch":
		_, _, fired, err = client.ExistsW(argument)
	case "auth":
		err = client.AddAuth("digest", []byte(argument))
	case "acl":
		acl := make([]zk.ACL, 40)
		for index := range acl {
			acl[index] = zk.ACL{Perms: int32(index + 1), Scheme: "auth"}
		}
		_, err = client.Create(argument, data, 0, acl)
	default:
		panic(request)
	}
	return err
}

func main() {
	var disconnects atomic.Int32
	var hasExpired atomic.Bool
	client, _, err := zk.Connect([]string{os.Args[1]}, time.Minute, zk.WithEventCallback(func(event zk.Event) {
		if event.Type == zk.EventSession && event.State == zk.StateDisconnected {
			disconnects.Add(1)
		} else if event.State == zk.StateExpired {
			hasExpired.Store(true)
		}
	}))
	if err == nil {
		err = zk.NewLock(client, "/lock", open).Lock()
	}
	if err != nil {
		panic(err)
	}

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if words := strings.Fields(input.Text()); len(words) > 1 {
			err := perform(client, words[0], words[1])
			if code, isKnown := codes[err]; isKnown {
				fmt.Println(code)
			} else {
				fmt.Println(err)
			}
		} else if words[0] == "event" {
			fmt.Println((<-fired).Path)
		} else if hasExpired.Load() {
			fmt.Println(disconnects.Load(), "expired")
		} else if client.State() == zk.StateHasSession {
			fmt.Println(disconnects.Load(), "held")
		} else {
			fmt.Println(disconnects.Load(), "unsure")
		}
	}
}
