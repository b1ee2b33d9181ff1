// A Go client that stays connected through a migration from ZooKeeper.
//
// It holds a lock and an ephemeral znode, and prints `saw VERSION` when /signal changes and
// `wrote VERSION` for each acknowledged write. tests/suite/third_party/migration/real_clients.rs
// starts it with a connect string.
package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	client, _, err := zk.Connect(strings.Split(os.Args[1], ","), time.Minute)
	must(err)
	open := zk.WorldACL(zk.PermAll)
	must(zk.NewLock(client, "/held/go-lock", open).Lock())
	_, err = client.Create("/held/go", nil, zk.FlagEphemeral, open)
	must(err)

	go func() {
		for {
			if _, stat, fired, err := client.ExistsW("/signal"); err == nil {
				fmt.Println("saw", stat.Version)
				<-fired
			}
		}
	}()

	for range time.Tick(10 * time.Millisecond) {
		if stat, err := client.Set("/go", nil, -1); err == nil {
			fmt.Println("wrote", stat.Version)
		}
	}
}
