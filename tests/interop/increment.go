// Increments an item with the AWS SDK for Go, once for each line of the input. After each call, prints the name
// in the certificate of the node that has answered. Exits at the first failed call. test_dynamodb_go.py runs it.
package main

import (
	"bufio"
	"context"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

var (
	endpoint = flag.String("endpoint", "", "the URL of the load balancer")
	caFile   = flag.String("ca", "", "the certificate of the nodes' CA")
	keyID    = flag.String("key-id", "", "the id of the access key")
	secret   = flag.String("secret", "", "the secret of the access key")
	table    = flag.String("table", "", "the name of the table")
	timeout  = flag.Duration("timeout", 0, "the timeout of each attempt; by default, the SDK has none")
)

func main() {
	flag.Parse()
	client := dynamodb.New(dynamodb.Options{
		Region:           "eu-west-1",
		EndpointResolver: dynamodb.EndpointResolverFromURL(*endpoint),
		Credentials:      credentials.NewStaticCredentialsProvider(*keyID, *secret, ""),
		HTTPClient:       httpClient(),
	})
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		output, err := client.UpdateItem(context.Background(), &dynamodb.UpdateItemInput{
			TableName:                 table,
			Key:                       map[string]types.AttributeValue{"p": &types.AttributeValueMemberS{Value: "counter"}},
			UpdateExpression:          aws.String("ADD n :one"),
			ExpressionAttributeValues: map[string]types.AttributeValue{":one": &types.AttributeValueMemberN{Value: "1"}},
		})
		if err != nil {
			log.Fatal(err)
		}
		response := middleware.GetRawResponse(output.ResultMetadata).(*smithyhttp.Response)
		fmt.Println(response.TLS.PeerCertificates[0].Subject.CommonName)
	}
}

// The SDK's default client, which offers HTTP/2. It trusts only the nodes' CA.
func httpClient() *awshttp.BuildableClient {
	certificate, err := os.ReadFile(*caFile)
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	trust := func(transport *http.Transport) { transport.TLSClientConfig.RootCAs = roots }
	return awshttp.NewBuildableClient().WithTransportOptions(trust).WithTimeout(*timeout)
}
