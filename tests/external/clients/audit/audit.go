// Watches a tree with the Go client's one-shot watches, and prints what it learns.
//
// The client audit starts it. See tests/checkers/client_audit/mod.rs for the arguments and output.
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

// watch calls read again only after an event, or after a read has failed with a connection loss.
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
	slowCallback := zk.WithEventCallback(func(event zk.Event) {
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
	client, _, err := zk.Connect(strings.Split(os.Args[1], ","), timeout, slowCallback)
	if err == nil && os.Args[3] != "" {
		err = client.AddAuth("digest", []byte(os.Args[3]))
	}
	if err != nil {
		panic(err)
	}

	for index := 0; index < number(5); index++ {
		directory := fmt.Sprint(os.Args[4], "/", index)
		go watch(func() (string, <-chan zk.Event, error) {
			children, _, fired, err := client.ChildrenW(directory)
			return "folder " + directory + " " + strings.Join(children, " "), fired, err
		})
		for index := 0; index < number(6); index++ {
			leaf := fmt.Sprint(directory, "/", index)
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
