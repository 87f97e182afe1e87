// Writes each record through the driver that its configuration names.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"fmt"
	"net"
	"regexp"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/redis/go-redis/v9"

	"millstream"
	"millstream/sink"
)

type config struct {
	Driver, Host, Table, Password string
	Port                          int
	TLS                           bool
	// Authority is a certificate in PEM.
	Authority string
}

func (c config) address() string { return net.JoinHostPort(c.Host, fmt.Sprint(c.Port)) }

type writer func(key, value string) error

func main() {
	c := millstream.Config(config{})
	write := map[string]func(config) writer{
		"go-redis": toRedis, "mysql": toSQL, "pgx": toSQL, "postgres": toSQL, "net": toSocket,
	}[c.Driver](c)
	isStarting := regexp.MustCompile("LOADING|the database system is")
	sink.Each(func(r *millstream.Record) error {
		err := write(string(r.Key), string(r.Value))
		if err != nil && isStarting.MatchString(err.Error()) {
			return millstream.Retry("%v", err)
		}
		return err
	})
}

func toRedis(c config) writer {
	options := &redis.Options{Addr: c.address(), Password: c.Password}
	if c.TLS {
		options.TLSConfig = &tls.Config{}
	}
	if c.Authority != "" {
		options.TLSConfig.RootCAs = x509.NewCertPool()
		options.TLSConfig.RootCAs.AppendCertsFromPEM([]byte(c.Authority))
	}
	client := redis.NewClient(options)
	return func(key, value string) error { return client.RPush(context.Background(), c.Table+":"+key, value).Err() }
}

func toSQL(c config) writer {
	mode := map[bool]string{true: "verify-full", false: "disable"}[c.TLS]
	source := fmt.Sprintf("postgres://plugin:%s@%s/postgres?sslmode=%s", c.Password, c.address(), mode)
	values := "$1, $2"
	if c.Driver == "pgx" {
		source += "&channel_binding=disable"
	}
	if c.Driver == "mysql" {
		source = fmt.Sprintf("plugin:%s@tcp(%s)/test?tls=%t", c.Password, c.address(), c.TLS)
		values = "?, ?"
	}
	database, err := sql.Open(c.Driver, source)
	if err != nil {
		panic(err)
	}
	database.SetMaxOpenConns(8)
	database.SetMaxIdleConns(8)
	return func(key, value string) error {
		_, err := database.Exec("INSERT INTO "+c.Table+" (k, v) VALUES ("+values+")", key, value)
		return err
	}
}

// toSocket sends a line on a new connection, and waits for a line.
func toSocket(c config) writer {
	return func(_, value string) error {
		connection, err := net.Dial("tcp", c.address())
		if err != nil {
			return err
		}
		defer connection.Close()
		if err := connection.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
			return err
		}
		if _, err := fmt.Fprintln(connection, value); err != nil {
			return err
		}
		_, err = bufio.NewReader(connection).ReadString('\n')
		return err
	}
}
