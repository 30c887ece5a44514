# bundle add standardwebhooks
# In config/routes.rb: post "/events", to: "events#create"
class Seen < ApplicationRecord
  self.table_name = "seen"
end

class EventsController < ActionController::API
  WEBHOOK = StandardWebhooks::Webhook.new(ENV.fetch("WEBHOOK_SECRET"))

  def create
    data = WEBHOOK.verify(request.raw_post, request.headers)
    Seen.transaction do
      next if Seen.insert({ id: request.headers["webhook-id"] }).empty? # a repeat
      puts "#{request.headers["ce-type"]} #{data}" # your own statements
    end
    head :no_content
  rescue StandardWebhooks::WebhookVerificationError => error
    render plain: error.message, status: :unauthorized
  end
end
