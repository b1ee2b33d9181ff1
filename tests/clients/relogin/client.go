// Logs in, watches a protected znode, and prints the path of its event.
package main

import (
	"bufio"
	"fmt"
	"os"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func main() {
	client, _, err := zk.Connect([]string{os.Args[1]}, time.Minute)
	if err != nil || client.AddAuth("digest", []byte("owner:secret")) != nil {
		panic("no login")
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		_, _, events, err := client.GetW("/secret")
		if err != nil {
			panic(err)
		}
		fmt.Println("watching")
		fmt.Println((<-events).Path)
	}
}
