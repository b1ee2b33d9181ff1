// Watches a tree with the Go client. tests/checkers/client_audit has the protocol.
package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func number(index int) int {
	value, err := strconv.Atoi(os.Args[index])
	if err != nil {
		panic(err)
	}
	return value
}

// watch reads only after an event, or after a read that the connection has lost.
func watch(read func() (string, <-chan zk.Event, error)) {
	for {
		line, fired, err := read()
		if err != nil {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		fmt.Println(line)
		<-fired
		fmt.Println("notified")
	}
}

func main() {
	events := 0
	// The library calls this in the loop that reads the socket, while another loop sends pings.
	slowListener := zk.WithEventCallback(func(event zk.Event) {
		switch {
		case event.State == zk.StateExpired:
			fmt.Println("failed", event.State)
		case event.State == zk.StateHasSession:
			time.Sleep(700 * time.Millisecond)
		case event.Type != zk.EventSession:
			if events++; events%500 == 0 {
				time.Sleep(100 * time.Millisecond)
			}
		}
	})
	timeout := time.Duration(number(2)) * time.Millisecond
	client, _, err := zk.Connect(strings.Split(os.Args[1], ","), timeout, slowListener)
	if err == nil && os.Args[3] != "" {
		err = client.AddAuth("digest", []byte(os.Args[3]))
	}
	if err != nil {
		panic(err)
	}

	for index := 0; index < number(5); index++ {
		folder := fmt.Sprint(os.Args[4], "/", index)
		go watch(func() (string, <-chan zk.Event, error) {
			children, _, fired, err := client.ChildrenW(folder)
			return "folder " + folder + " " + strings.Join(children, " "), fired, err
		})
		for index := 0; index < number(6); index++ {
			leaf := fmt.Sprint(folder, "/", index)
			go watch(func() (string, <-chan zk.Event, error) {
				exists, stat, fired, err := client.ExistsW(leaf)
				if !exists {
					stat = &zk.Stat{}
				}
				return fmt.Sprint("leaf ", leaf, " ", stat.Mzxid), fired, err
			})
		}
	}
	fmt.Println("ready")
	select {}
}
