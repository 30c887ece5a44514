//go:build ignore

// This program receives signed events, and handles each once: go run receiver.go
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

func main() {
	db, err := pgxpool.New(context.Background(), os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	webhook, err := standardwebhooks.NewWebhook(os.Getenv("WEBHOOK_SECRET"))
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("POST /events", func(w http.ResponseWriter, r *http.Request) {
		data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 10<<20))
		if err == nil {
			err = webhook.Verify(data, r.Header)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		err = pgx.BeginFunc(r.Context(), db, func(tx pgx.Tx) error {
			added, err := tx.Exec(r.Context(), "INSERT INTO seen (id) VALUES ($1) ON CONFLICT DO NOTHING",
				r.Header.Get("webhook-id"))
			if err != nil || added.RowsAffected() == 0 { // 0: a repeat
				return err
			}
			fmt.Println(r.Header.Get("ce-type"), string(data)) // your own statements, with tx
			return nil
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	log.Fatal(http.ListenAndServe(":3000", nil))
}
