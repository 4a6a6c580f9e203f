// Sends and receives many records with each cipher. The server must then end the connection with close_notify.
package main

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"io"
	"log"
	"net"
	"os"
	"strings"
)

// Go takes the end of the socket between two records for a clean end, so the test looks whether it was reached.
type watchedSocket struct {
	net.Conn
	hasEnded bool
}

func (socket *watchedSocket) Read(buffer []byte) (int, error) {
	count, err := socket.Conn.Read(buffer)
	socket.hasEnded = socket.hasEnded || err != nil
	return count, err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func message(kind string, body string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte(kind), uint32(len(body)+4)), body...)
}

// With closeWrite, the client ends with its own close_notify instead of Terminate.
func session(config *tls.Config, closeWrite bool) {
	plain, err := net.Dial("tcp", "127.0.0.1:"+os.Getenv("PGPORT"))
	check(err)
	defer plain.Close()
	_, err = plain.Write(message("", "\x04\xd2\x16\x2f"))
	check(err)
	_, err = io.ReadFull(plain, make([]byte, 1))
	check(err)
	socket := &watchedSocket{Conn: plain}
	connection := tls.Client(socket, config)
	text := strings.Repeat("abcdefg", 20000)
	input := append(message("", "\x00\x03\x00\x00user\x00postgres\x00\x00"), message("Q", "SELECT upper('"+text+"')\x00")...)
	if !closeWrite {
		input = append(input, message("X", "")...)
	}
	_, err = connection.Write(input)
	check(err)
	if closeWrite {
		check(connection.CloseWrite())
	}
	answer, err := io.ReadAll(connection)
	check(err)
	cipher := tls.CipherSuiteName(connection.ConnectionState().CipherSuite)
	if !bytes.Contains(answer, []byte(strings.ToUpper(text))) {
		log.Fatalf("%s: the answer is wrong", cipher)
	}
	if socket.hasEnded {
		log.Fatalf("%s: no close_notify", cipher)
	}
}

func main() {
	for _, suite := range []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	} {
		session(&tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}}, false)
	}
	// Go chooses the suite of TLS 1.3 itself.
	for _, closeWrite := range []bool{false, true} {
		session(&tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13}, closeWrite)
	}
}
