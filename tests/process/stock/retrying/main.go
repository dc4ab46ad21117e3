// Appends with go-retryablehttp and its default policy, which repeats 429 and every 5xx but 501. See ../http_retries.rs.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/hashicorp/go-retryablehttp"
)

func main() {
	url, token := os.Args[1], os.Args[2]
	client := retryablehttp.NewClient()
	client.RetryMax, client.Logger = 30, nil
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		entry, key, _ := strings.Cut(lines.Text(), " ")
		request, err := retryablehttp.NewRequest("POST", url, []byte(entry))
		if err != nil {
			log.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+token)
		if key != "" {
			request.Header.Set("Idempotency-Key", key)
		}
		response, err := client.Do(request)
		if err != nil {
			log.Fatal(err)
		}
		_ = response.Body.Close()
		fmt.Println(response.StatusCode)
	}
}
