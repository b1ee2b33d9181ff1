// Creates znodes and sets watches on command with go-zookeeper, while a test injects faults.
//
// tests/suite/third_party/libraries/driver.rs starts it, and describes the arguments, commands and
// reports. It logs in with the `digest` scheme.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

var eventNames = map[zk.EventType]string{
	zk.EventNodeCreated:         "created",
	zk.EventNodeDeleted:         "deleted",
	zk.EventNodeDataChanged:     "changed",
	zk.EventNodeChildrenChanged: "children",
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func create(client *zk.Conn, path string) {
	name, err := client.Create(path, nil, zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
	// A request that could not be written fails with the socket's error.
	var socketError *net.OpError
	switch {
	case err == nil:
		fmt.Println("created", path, name)
	case err == zk.ErrConnectionClosed || err == zk.ErrNoServer || errors.As(err, &socketError):
		fmt.Println("lost", path)
	default:
		fmt.Println("failed", path, err)
	}
}

func watch(client *zk.Conn, command string, path string) (fired <-chan zk.Event, err error) {
	switch command {
	case "watch-data":
		_, _, fired, err = client.GetW(path)
	case "watch-exists":
		_, _, fired, err = client.ExistsW(path)
	case "watch-children":
		_, _, fired, err = client.ChildrenW(path)
	default:
		panic(command)
	}
	return fired, err
}

func reportEvent(fired <-chan zk.Event) {
	event := <-fired
	if name, isKnown := eventNames[event.Type]; isKnown {
		fmt.Println("event", name, event.Path)
	} else {
		fmt.Println("failed watch:", event)
	}
}

func reportState(event zk.Event) {
	if event.Type == zk.EventSession && event.State == zk.StateHasSession {
		fmt.Println("connected")
	} else if event.State == zk.StateExpired || event.State == zk.StateAuthFailed {
		fmt.Println("failed session:", event.State)
	}
}

func main() {
	timeout, err := time.ParseDuration(os.Args[2] + "ms")
	must(err)
	client, _, err := zk.Connect(strings.Split(os.Args[1], ","), timeout, zk.WithEventCallback(reportState))
	must(err)

	password, err := os.ReadFile(os.Getenv("CLIENT_PASSWORD_FILE"))
	must(err)
	must(client.AddAuth("digest", []byte(os.Getenv("CLIENT_USER")+":"+string(password))))

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		command, path, _ := strings.Cut(input.Text(), " ")
		if command == "create" {
			go create(client, path)
			continue
		}
		fired, err := watch(client, command, path)
		must(err)
		go reportEvent(fired)
		fmt.Println("watching", path)
	}
}
